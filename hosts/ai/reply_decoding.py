"""Reads the recorded result of `Chat.say` back into a `Reply` with the chat's output type."""

import inspect
from collections.abc import Hashable
from contextlib import suppress
from typing import Any, Union, cast

from pydantic_ai import NativeOutput, PromptedOutput, ToolOutput

from quorate.core.structures.type_guards import is_list_or_tuple
from quorate.core.values import typed
from quorate.core.values.typed.type_hints import function_hints
from quorate.hosts.ai.values import Reply, Usage


def reply_reader(cls: Any) -> typed.Reader:
    """Return the reader for the replies of a chat class."""
    read = typed.reader(_output_type(cls.output))

    def reply(plain: Any) -> Reply:
        output = plain[0]
        with suppress(ValueError):  # `args` may give this chat another output than its class has
            output = output if read is None else read(output)
        return Reply(output, Usage(*plain[1]))

    return typed.Reader.of(reply)._replace(is_vague=read is not None)


def _output_type(output: Any) -> Any:
    """Return the annotation for what Pydantic AI takes as `output_type`."""
    if is_list_or_tuple(output):
        members: Any = tuple(map(_output_type, output))
        return Union[members] if members else Any  # noqa: UP007  # pyright: ignore
    if isinstance(output, ToolOutput):
        return _output_type(cast("Any", output).output)
    if isinstance(output, NativeOutput | PromptedOutput):
        return _output_type(cast("Any", output).outputs)
    if inspect.isroutine(output):
        hint = function_hints(output).get("return")
        return Any if hint is None else hint.evaluated().annotation
    return output if isinstance(output, Hashable) else Any
