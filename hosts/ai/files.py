"""The images and files of a question.

A file's bytes are stored beside the log, in parts. In the log, a text that describes the file takes
its place, with a reference in its metadata. The model gets that text if the file was deleted.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from hashlib import sha256
from typing import Any, Final, NamedTuple, TypeGuard, cast

from pydantic import ConfigDict, TypeAdapter, ValidationError
from pydantic_ai import RunContext
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.messages import (
    BinaryContent,
    CachePoint,
    FileUrl,
    ModelMessage,
    ModelRequest,
    ModelRequestPart,
    ModelResponsePart,
    TextContent,
    UploadedFile,
    UserContent,
    UserPromptPart,
)
from pydantic_ai.models import ModelRequestContext

from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import is_list_or_tuple

FILES: Final = "chat.file/"
"""The prefix of the state keys `{digest}/{part}`."""
MARK: Final = "quorate.file"
PART_BYTES: Final = 2 << 20
"""In base64, and together with an exchange, a part fits one item of a stream."""
FILES_MAX: Final = 100
FILE_CHARS: Final = 4500
"""The share of the context that an image takes, and the least that any other binary file takes."""
BYTES_PER_CHAR: Final = 200
"""For documents, audio and video."""
URL_SHOWN_CHARS: Final = 200
HASH_CHARS: Final = 6
Prompt = str | Sequence[UserContent]
_CONTENT: Final = TypeAdapter(list[UserContent], config=ConfigDict(val_json_bytes="base64"))


class File(NamedTuple):
    """A reference to a stored file."""

    digest: str
    size_bytes: int
    media_type: str
    identifier: str
    vendor_metadata: dict[str, Any] | None

    def part_keys(self) -> list[str]:
        """Return the state keys of the file's parts."""
        parts = range(max(1, -(-self.size_bytes // PART_BYTES)))
        return [f"{FILES}{self.digest}/{part}" for part in parts]


_FILE: Final = TypeAdapter(File)


def prompt_of(given: object) -> Prompt:
    """Validate a question, whose items may be in their plain or JSON form. Raises `UsageError`."""
    if isinstance(given, str) and given.strip():
        return given
    items = given if is_list_or_tuple(given) else [given]
    try:
        prompt = _CONTENT.validate_python(items)
    except ValidationError:
        prompt = []
    if not shown(prompt).strip() or any(isinstance(item, bytes) for item in items):
        raise UsageError(
            "say() takes a non-empty string, or a list of strings and Pydantic AI's content types "
            f"such as BinaryContent and ImageUrl, not {given!r:.60}"
        )
    if sum(isinstance(item, BinaryContent) for item in prompt) > FILES_MAX:
        raise UsageError(f"a question can carry at most {FILES_MAX} files")
    return prompt


def shown(content: object) -> str:
    """Return content as text, with a short description in place of each file."""
    match content:
        case list() | tuple():
            return "\n".join(filter(None, map(shown, cast("Sequence[object]", content))))
        case TextContent():
            return content.content
        case BinaryContent():
            return f"[{content.media_type}, {len(content.data)} bytes]"
        case FileUrl():
            return f"[{content.url:.{URL_SHOWN_CHARS}}]"
        case UploadedFile():
            return f"[file {content.file_id}]"
        case CachePoint() | None:
            return ""
        case _:
            return str(content)


def described(part: Any) -> Any:
    """Return a part of a message with descriptions in place of its files and URLs."""
    if part.part_kind == "tool-return" and part.files:
        return replace(part, content=shown([part.model_response_str(), *part.files]))
    if has_items(part):
        kinds = BinaryContent | FileUrl | UploadedFile
        content = [shown(one) if isinstance(one, kinds) else one for one in part.content]
        return part if content == list(part.content) else replace(part, content=content)
    return part


def chars_of(content: object) -> int:
    """Estimate how much of the context some content takes, in characters."""
    if is_list_or_tuple(content):
        return sum(map(chars_of, content))
    if isinstance(content, BinaryContent):
        return _file_chars(content.media_type, len(content.data))
    if file := reference(content):
        return _file_chars(file.media_type, file.size_bytes)
    return FILE_CHARS if isinstance(content, FileUrl | UploadedFile) else len(shown(content))


def _file_chars(media_type: str, size_bytes: int) -> int:
    if media_type.startswith("text/") or media_type.endswith(("json", "xml", "yaml")):
        return size_bytes
    is_image = media_type.startswith("image/")
    return FILE_CHARS if is_image else max(FILE_CHARS, size_bytes // BYTES_PER_CHAR)


def _file_of(content: BinaryContent) -> File:
    digest = sha256(content.data).hexdigest()[:32]
    return File(
        digest, len(content.data), content.media_type, content.identifier, content.vendor_metadata
    )


def reference(item: object) -> File | None:
    """Return the stored file that an item of a prompt stands for, if any."""
    metadata: Any = item.metadata if isinstance(item, TextContent) else None
    try:
        return _FILE.validate_python(metadata[MARK]) if metadata else None
    except LookupError, TypeError, ValidationError:
        return None


def all_parts(messages: Iterable[ModelMessage]) -> Iterator[ModelRequestPart | ModelResponsePart]:
    """Yield the parts of all messages, in order."""
    for message in messages:
        yield from message.parts


def map_parts(change: Callable[[Any], Any], message: ModelMessage) -> ModelMessage:
    """Return a copy of a message in which each part is replaced by `change(part)`."""
    return replace(message, parts=[*map(change, message.parts)])


def has_items(part: object) -> TypeGuard[UserPromptPart]:
    """Return whether a part is a prompt with a list of items, such as files, and not a string."""
    return isinstance(part, UserPromptPart) and not isinstance(part.content, str)


def _items(messages: Sequence[ModelMessage]) -> Iterator[UserContent]:
    for part in all_parts(messages):
        if has_items(part):
            yield from part.content


def _mapped(
    messages: Sequence[ModelMessage], change: Callable[[UserContent], Sequence[UserContent]]
) -> list[ModelMessage]:
    def changed(part: Any) -> Any:
        if not has_items(part):
            return part
        return replace(part, content=[new for item in part.content for new in change(item)])

    return [map_parts(changed, one) if isinstance(one, ModelRequest) else one for one in messages]


def references(messages: Sequence[ModelMessage]) -> tuple[File, ...]:
    """Return the stored files that the messages refer to."""
    return tuple(filter(None, map(reference, _items(messages))))


def parts_of(messages: Sequence[ModelMessage]) -> dict[str, bytes]:
    """Return the parts of the files that the messages contain, by state key."""
    return {
        key: item.data[at * PART_BYTES : (at + 1) * PART_BYTES]
        for item in _items(messages)
        if isinstance(item, BinaryContent)
        for at, key in enumerate(_file_of(item).part_keys())
    }


def detached(messages: Sequence[ModelMessage], stored: Container[str]) -> list[ModelMessage]:
    """Replace each file whose keys are in `stored` with a reference."""

    def detach(item: UserContent) -> list[UserContent]:
        if isinstance(item, BinaryContent) and (file := _file_of(item)).part_keys()[0] in stored:
            return [TextContent(shown(item), metadata={MARK: list(file)})]
        return [item]

    return _mapped(messages, detach)


def attached(messages: Sequence[ModelMessage], parts: Mapping[str, bytes]) -> list[ModelMessage]:
    """Replace each reference with its file, if `parts` has all of it."""

    def attach(item: UserContent) -> list[UserContent]:
        file = reference(item)
        if file is None or not all(key in parts for key in file.part_keys()):
            return [item]
        content = BinaryContent(
            b"".join(map(parts.__getitem__, file.part_keys())),
            media_type=file.media_type,
            identifier=file.identifier,
            vendor_metadata=file.vendor_metadata,
        )
        return [BinaryContent.narrow_type(content)]

    return _mapped(messages, attach)


def _has_name(file: BinaryContent) -> bool:
    """Return whether a file's identifier differs from the hash that Pydantic AI would give it."""
    name = file.identifier
    unnamed = BinaryContent(file.data, media_type=file.media_type)
    return len(name) != HASH_CHARS or name != unnamed.identifier  # hashing a large file is slow


class FileNames(AbstractCapability[Any]):
    """Tells the model the name of each named file, because providers get only the bytes."""

    async def prepare_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        def named(item: UserContent) -> list[UserContent]:
            if isinstance(item, BinaryContent) and _has_name(item):
                return [f"The next file is {item.identifier!r}.", item]
            return [item]

        request_context.messages = _mapped(request_context.messages, named)
        return request_context
