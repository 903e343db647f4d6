"""Apply a mutant by replacing attributes of classes and modules, and restore them afterwards.

Product code has no hooks for mutants, and no replacement outlives the `with` block of `applied`.
"""

import textwrap
from annotationlib import Format
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from inspect import Parameter, getsource, isfunction, signature

_signature = partial(signature, annotation_format=Format.FORWARDREF)


class Patch:
    """A set of attribute replacements that can be undone."""

    def __init__(self) -> None:
        self._before: list[tuple[object, str, object]] = []

    def set(self, owner: object, name: str, value: object) -> None:
        """Replace an existing attribute. A replacement function must accept the same arguments.

        Without these checks, a mutant of renamed or changed code would crash and wrongly count as detected.
        """
        real = vars(owner)[name]
        if isfunction(real) and isfunction(value):
            parameters = _signature(real).parameters
            kinds = [parameter.kind for parameter in parameters.values()]
            named = {n: None for n, p in parameters.items() if p.kind is Parameter.KEYWORD_ONLY}
            _signature(value).bind(*(None for kind in kinds if kind is Parameter.POSITIONAL_OR_KEYWORD), **named)
        self._before.append((owner, name, real))
        setattr(owner, name, value)

    def edit(self, owner: object, name: str, old: str, new: str) -> None:
        """Recompile a function, method or property with the one occurrence of `old` in its source replaced by `new`."""
        real = vars(owner)[name]
        function = real.fget if isinstance(real, property) else real
        assert function is not None, "the property has no getter"
        source = textwrap.dedent(getsource(function))
        if source.count(old) != 1:
            raise LookupError(f"{old!r} must occur exactly once in {function.__qualname__}; update the mutant")
        defined: dict[str, object] = {}
        exec(source.replace(old, new), function.__globals__, defined)
        self.set(owner, name, defined[name])

    def touched(self) -> list[tuple[object, str]]:
        """Return the owner and name of each replaced attribute."""
        return [(owner, name) for owner, name, _ in self._before]

    def undo(self) -> None:
        """Restore all attributes, in reverse order."""
        while self._before:
            owner, name, value = self._before.pop()
            setattr(owner, name, value)


@dataclass(frozen=True, slots=True)
class Mutant:
    """A deliberate protocol bug, with its description and the rule that it breaks."""

    name: str
    description: str
    rule: str
    apply: Callable[[Patch], None]


def breaks(rule: str) -> Callable[[Callable[[Patch], None]], Mutant]:
    """Turn a function into a mutant that breaks the given rule. Its docstring becomes the description."""

    def decorate(apply: Callable[[Patch], None]) -> Mutant:
        assert apply.__doc__, "a mutant needs a docstring"
        return Mutant(apply.__name__, apply.__doc__.strip(), rule, apply)

    return decorate


@contextmanager
def applied(mutant: Mutant | None) -> Iterator[None]:
    """Apply the mutant, if any, for the duration of the `with` block."""
    patch = Patch()
    try:
        if mutant is not None:
            mutant.apply(patch)
        yield
    finally:
        patch.undo()
