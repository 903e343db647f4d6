"""The optional libraries of `hvc explain`."""

from importlib import import_module


def is_usable(library: str) -> bool:
    """Return True if a library is installed and loads. A compiled one may have been built for another system."""
    try:
        import_module(library)
    except ImportError:
        return False
    return True
