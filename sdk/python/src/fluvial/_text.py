"""Sizes, times and names for people, written as the command line writes them."""

import re

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
_ESCAPES = {"\t": r"\t", "\n": r"\n", "\r": r"\r"}


def plain(text: str) -> str:
    """The text on one line. Characters that can move a terminal's cursor or reorder text are escaped."""
    return _CONTROL.sub(lambda found: _ESCAPES.get(found[0], f"\\u{{{ord(found[0]):x}}}"), text)


def human_bytes(size: float) -> str:
    """A size such as `12 B`, `63.1 KiB` or `115 MiB`."""
    unit = "B"
    for larger in ("KiB", "MiB", "GiB", "TiB", "PiB", "EiB"):
        if size < 1023.5:
            break
        size, unit = size / 1024, larger
    return f"{size:.{int(unit != 'B' and size < 99.95)}f} {unit}"


def human_duration(seconds: float) -> str:
    """A length of time such as `0.3 s`, `45 s`, `12 min`, `3 h 5 min` or `4 days`."""
    milliseconds = max(0, round(seconds * 1000))
    tenths, whole = (milliseconds + 50) // 100, (milliseconds + 500) // 1000
    hours, minutes = divmod((whole + 30) // 60, 60)
    if tenths < 100:
        return f"{tenths / 10:.1f} s"
    if whole < 60:
        return f"{whole} s"
    if hours >= 48:
        return f"{(hours + 12) // 24} days"
    return " ".join(f"{value} {unit}" for value, unit in ((hours, "h"), (minutes, "min")) if value)
