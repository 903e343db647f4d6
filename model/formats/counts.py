"""Formats a number together with its noun."""


def count(number: int, what: str, many: str = "") -> str:
    """Format a count with its noun, such as "1 VM" or "2 VMs". `many` is an irregular plural."""
    return f"{number} {what if number == 1 else many or f'{what}s'}"
