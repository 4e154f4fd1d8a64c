//! A batch that holds nothing but plain puts, numbered without a gap.
//!
//! Anything that `decode_batch` or the put check in `core/machine` would reject gives `None`, so
//! all errors come from Python.

use crate::cbor::{Reader, BYTES, LIST, NUMBER, TEXT};
use std::ops::Range;

pub const COMMAND_VERSION: u64 = 9;
pub const PUT: u64 = 10;
pub const COMMANDS_MAX: u64 = 8192;
pub const NAMESPACE_BYTES_MAX: u64 = 48;
pub const KEY_BYTES_MAX: u64 = 448;
pub const VALUE_BYTES_MAX: u64 = 1 << 20;
const IDS_MAX: u64 = i64::MAX as u64;

/// The positions of its parts in the batch.
pub struct Put {
    pub namespace: Range<usize>,
    pub key: Range<usize>,
    pub value: Range<usize>,
}

pub struct Batch {
    pub session: u64,
    pub ack_low: u64,
    pub sequences: Range<u64>,
    pub puts: Vec<Put>,
}

pub fn read(data: &[u8]) -> Option<Batch> {
    let mut reader = Reader::new(data);
    reader.head(LIST, 4, 4)?;
    reader.head(NUMBER, 1, COMMAND_VERSION)?;
    let session = reader.head(NUMBER, 1, IDS_MAX)?;
    let ack_low = reader.head(NUMBER, 0, IDS_MAX)?;
    let count = reader.head(LIST, 1, COMMANDS_MAX)?;
    let (mut first, mut puts) = (None, Vec::new());
    for place in 0..count {
        reader.head(LIST, 6, 6)?;
        let sequence = reader.head(NUMBER, ack_low.max(1), IDS_MAX)?;
        if sequence != *first.get_or_insert(sequence) + place {
            return None;
        }
        puts.push(read_put(&mut reader, data)?);
    }
    let sequences = first?..first? + count;
    reader.is_at_end().then_some(Batch { session, ack_low, sequences, puts })
}

fn read_put(reader: &mut Reader, data: &[u8]) -> Option<Put> {
    reader.head(NUMBER, PUT, PUT)?;
    let namespace = reader.span(TEXT, 0, NAMESPACE_BYTES_MAX)?;
    let key = reader.span(TEXT, 1, KEY_BYTES_MAX)?;
    let value = reader.span(BYTES, 0, VALUE_BYTES_MAX)?;
    reader.head(NUMBER, 0, 0)?; // no lease
    std::str::from_utf8(&data[key.clone()]).ok()?;
    let has_nul = std::str::from_utf8(&data[namespace.clone()]).ok()?.contains('\0');
    (!has_nul).then_some(Put { namespace, key, value })
}
