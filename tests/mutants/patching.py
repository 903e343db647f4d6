"""Puts a mutant into the code and takes it out again: replaces attributes of classes and modules, then restores them.

The product code knows nothing of mutants, and nothing that is replaced here outlives the `with` block of `put_on`.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from inspect import Parameter, getsource, isfunction, signature


class Patch:
    """Replaces attributes, and remembers what was there."""

    def __init__(self) -> None:
        self._before: list[tuple[object, str, object]] = []

    def set(self, owner: object, name: str, value: object) -> None:
        """Replace an attribute that exists by one that can be called in the same way.

        Otherwise a mutant of something that was renamed, or takes other arguments now, would be found by its error.
        """
        real = vars(owner)[name]
        if isfunction(real) and isfunction(value):
            kinds = [parameter.kind for parameter in signature(real).parameters.values()]
            named = {n: None for n, p in signature(real).parameters.items() if p.kind is Parameter.KEYWORD_ONLY}
            signature(value).bind(*(None for kind in kinds if kind is Parameter.POSITIONAL_OR_KEYWORD), **named)
        self._before.append((owner, name, real))
        setattr(owner, name, value)

    def edit(self, owner: object, name: str, old: str, new: str) -> None:
        """Recompile a function, method or property with the one occurrence of `old` in its source replaced by `new`."""
        real = vars(owner)[name]
        function = real.fget if isinstance(real, property) else real
        assert function is not None, "a property has a getter"
        source = textwrap.dedent(getsource(function))
        if source.count(old) != 1:
            raise LookupError(f"{old!r} must occur exactly once in {function.__qualname__}; update the mutant")
        defined: dict[str, object] = {}
        exec(f"from __future__ import annotations\n{source.replace(old, new)}", function.__globals__, defined)
        self.set(owner, name, defined[name])

    def touched(self) -> list[tuple[object, str]]:
        """What was replaced."""
        return [(owner, name) for owner, name, _ in self._before]

    def undo(self) -> None:
        """Put everything back, newest first."""
        while self._before:
            owner, name, value = self._before.pop()
            setattr(owner, name, value)


@dataclass(frozen=True, slots=True)
class Mutant:
    """One deliberate fault in the protocol: what it does, and the law it breaks."""

    name: str
    does: str
    law: str
    apply: Callable[[Patch], None]


def breaks(law: str) -> Callable[[Callable[[Patch], None]], Mutant]:
    """Make a mutant of a function: its name, its docstring, and the law that it breaks."""

    def made(apply: Callable[[Patch], None]) -> Mutant:
        assert apply.__doc__, "a mutant says what it does"
        return Mutant(apply.__name__, apply.__doc__.strip(), law, apply)

    return made


@contextmanager
def put_on(mutant: Mutant | None) -> Iterator[None]:
    """The product code with one fault in it, or as it is."""
    patch = Patch()
    try:
        if mutant is not None:
            mutant.apply(patch)
        yield
    finally:
        patch.undo()
