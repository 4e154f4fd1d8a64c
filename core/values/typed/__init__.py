"""Values of types that programs declare: dataclasses, enums, sets, tuples and Pydantic models.

Only plain values are stored or sent. `as_plain` takes a declared value apart, and a `Reader`
rebuilds it from an annotation. Wherever both the value and the annotation are known, the value is
read back before it is sent, and refused if it would change.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeForm, get_origin

from quorate.core.errors import UsageError, WrongType
from quorate.core.values.typed import deserialize
from quorate.core.values.typed.compiler import Compiler
from quorate.core.values.typed.details import DecodedValue, plain_value, restore_unset, with_details
from quorate.core.values.typed.discarded_fields import CompletedRead
from quorate.core.values.typed.exact_types import VISITS_MAX, Check, exact_check
from quorate.core.values.typed.round_trip import Tolerance, difference
from quorate.core.values.typed.serialize import Inspect, flatten
from quorate.core.values.typed.type_hints import Hint, Scope
from quorate.core.values.typed.unread_fields import UnreadFields, unread_fields
from quorate.core.values.value_checks import (
    SizeBudget,
    check_size,
    is_plain,
)

MISSING: Final = object()
"""A sentinel for a missing value."""
UNTYPED: Final[Any] = None
"""The default of `type=`. Checkers infer the wrong `V` from `TypeForm[V] | None = None`."""


class Reader(NamedTuple):
    """Rebuilds the values of one annotation when it is called with their plain form."""

    read: deserialize.Read
    converts: bool = True
    """False if the annotation only restricts what may be sent."""
    is_vague: bool = False
    """Whether a declared value may come back plain although the annotation is not `Any`."""
    unresolved: tuple[str, ...] = ()
    """The names in the annotation that do not exist at run time."""
    may_discard: bool = False
    """Whether `read` may build a class from a dict and ignore some of its keys."""
    are_exact: Check | None = None
    """Recognises values that need not be read back."""
    omits_enums: bool = False
    """Whether a part of the annotation is `Any`, and no part can be an enum."""

    @classmethod
    def of(cls, function: Callable[[Any], Any]) -> Reader:
        """Make a reader from a function that takes the plain value."""

        def read(plain: Any, _: deserialize.Memo) -> Any:
            return function(plain)

        return cls(read)

    def __call__(self, plain: Any) -> Any:
        """Return the declared value. Raises `ValueError`, which says what does not fit."""
        if type(plain) is DecodedValue:
            value = self(plain.plain)
            if plain.load_marks and value is not plain.plain:
                restore_unset(value, plain.load_marks())
            return value
        value = self.read(plain, {})
        if self.may_discard:
            CompletedRead(plain, value, self.read).warn_of_discarded_fields()
        return value

    def again(self, value: object) -> Any:
        """Read a value that may have been rebuilt already. Raises `ValueError`."""
        if type(value) is DecodedValue or is_plain(value):
            return self(value)
        plain = with_details(value, _flatten(value, None), keeps_unset=False, reordered=dict)
        back = self.read(plain, {})
        if type(value) is not type(back) and isinstance(value, type(back)):
            return value
        CompletedRead(plain, back, self.read).warn_of_discarded_fields()
        restore_unset(back, with_details(value, plain))
        return back

    def check(self, value: object) -> bool:
        """Raise `ValueError` if the value does not fit, or would not come back as it is.

        Returns:
            False if the value has no plain form to check.
        """
        if is_plain(value):
            back = self.read(value, {})
            if type(value) is int and type(back) is float and back != value:
                raise ValueError("the int has more digits than a float")
            return True
        with suppress(Exception):  # the general path finds the reason
            if self.are_exact and self.are_exact([value], SizeBudget(VISITS_MAX)):
                return True
        try:
            check_size(value)
            plain = _flatten(value, None)
        except TypeError, ValueError:
            return False  # encoding the value reports this
        allowed = Tolerance(flattened=not self.is_vague)
        if (found := difference(value, self.read(plain, {}), allowed)) is None:
            return True
        remedy = "annotate it with its exact class, or with a union whose members differ in fields"
        if self.unresolved:
            remedy = (
                f"the name {self.unresolved[0]!r} does not exist at run time; define or import it "
                "at module level, outside of `if TYPE_CHECKING:`"
            )
        raise ValueError(f"{found}: {remedy}")


def as_plain(value: object) -> object:
    """Return the plain form of a value.

    That is a dict of fields for a dataclass or a model, the value of an enum's member, and a list
    for a set.

    Raises:
        TypeError: A part has no plain form.
        ValueError: A dataclass or a model would change if it were read back as its own class.
    """
    return _flatten(value, _check_dataclass)


def _flatten(value: object, inspect: Inspect | None) -> object:
    try:
        return flatten(value, inspect)
    except RecursionError as error:
        raise TypeError("it contains itself") from error


def _check_dataclass(value: object, plain: object) -> None:
    kind: Any = type(value)
    variables = getattr(kind, "__parameters__", ())  # the reader supplies their types
    try:
        annotation = kind[(Any,) * len(variables)] if variables else kind
        back = _reader_of_type(annotation).read(plain, {})
    except ValueError, TypeError:
        return  # it can still be read without a type, and a typed read fails with this error
    if found := difference(value, back, Tolerance(flattened=True, flattened_fields=True)):
        raise ValueError(
            f"this {type(value).__name__} would change when it is read: {found}. Annotate each "
            "field with the exact class of its value, and make __post_init__ idempotent"
        )


def check_type(wanted: Any) -> Any:
    """Return the argument `type=`. Raises `UsageError` unless it is a type or None."""
    if wanted is None or isinstance(wanted, type) or get_origin(wanted) is not None:
        return wanted
    if wanted.__class__.__module__ not in ("typing", "typing_extensions"):  # as of a `NewType`
        raise UsageError(f"invalid type={wanted!r:.60}: give a type, such as int or list[str]")
    return wanted


def read[T](value: object, wanted: TypeForm[T], what: str) -> T:
    """Return the plain value as the type `wanted`.

    Raises:
        WrongType: The value does not fit. The message starts with `what`.
    """
    try:
        return _reader_of_type(wanted)(value)
    except ValueError as error:
        raise _wrong_type(wanted, what, error) from error


def omits_enums(wanted: Any) -> bool:
    """Return whether a type such as `dict` passes on plain forms, without asking for them."""
    whole = wanted.evaluated().annotation if isinstance(wanted, Hint) else wanted
    return whole is not object and whole is not Any and _reader_of_type(wanted).omits_enums


def read_for_update(value: object, wanted: Any, what: str) -> tuple[Any, UnreadFields | None]:
    """Like `read`, but also return the fields that the type has not read, if there are any."""
    reader, plain = _reader_of_type(wanted), plain_value(value)
    try:
        result = reader._replace(may_discard=False)(value)
    except ValueError as error:
        raise _wrong_type(wanted, what, error) from error
    return result, unread_fields(CompletedRead(plain, result, reader.read), what)


def check(value: object, wanted: Any, what: str) -> None:
    """Check a value that is about to be written through a handle with `type=wanted`.

    Raises:
        WrongType: The value does not fit, or would not come back as it is.
    """
    try:
        _reader_of_type(wanted).check(value)
    except ValueError as error:
        raise _wrong_type(wanted, what, error) from error


def _wrong_type(wanted: object, what: str, error: ValueError) -> WrongType:
    wanted = wanted.evaluated().annotation if isinstance(wanted, Hint) else wanted
    return WrongType(f"{what} is not a valid {getattr(wanted, '__name__', str(wanted))}: {error}")


def reader(wanted: Any) -> Reader | None:
    """Return the reader of a parameter or a result, or None if its annotation is plain.

    Args:
        wanted: An annotation, or a `Hint` if it may contain names that must be looked up.
    """
    found = _compile(wanted if isinstance(wanted, Hint) else Hint(wanted, Scope()), for_call=True)
    if found.converts:
        return found
    return found._replace(read=deserialize.unchanged) if found.is_vague else None


def _reader_of_type(wanted: Any) -> Reader:
    try:
        return _cached_reader(wanted)
    except TypeError:  # `Annotated` may hold something unhashable
        return _cached_reader.__wrapped__(wanted)


@lru_cache(maxsize=4096)
def _cached_reader(wanted: Any) -> Reader:
    if isinstance(wanted, str):  # never evaluate a string of unknown origin
        return Reader(deserialize.instance(None, "type= takes a type, not its name"))
    return _compile(wanted if isinstance(wanted, Hint) else Hint(wanted, Scope()), for_call=False)


def _compile(hint: Hint, *, for_call: bool) -> Reader:
    compiler = Compiler(for_call=for_call)
    try:
        compiled = compiler.compile(hint)
    except Exception as error:  # an annotation may be anything
        reason = f"the annotation is not supported ({error!r:.200})"
        refuse = (
            deserialize.UnsupportedType(reason) if for_call else deserialize.instance(None, reason)
        )
        return Reader(refuse, is_vague=True)
    converts, unresolved = compiler.converts, tuple(compiler.unresolved)
    omits_enums = compiler.has_any and not compiler.may_have_enum
    are_exact = exact_check(hint)
    return Reader(
        compiled, converts, compiler.is_vague, unresolved, converts, are_exact, omits_enums
    )
