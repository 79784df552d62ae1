"""The passwords of backup repositories."""

import codecs
import warnings
from pathlib import Path

from ._util import StrPath
from .errors import FluvialWarning

# Unicode's White_Space, which restic trims. `str.strip` would also take U+001C to U+001F.
_WHITE_SPACE = "\t\n\v\f\r \x85\xa0\u1680\u2028\u2029\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))


def _trimmed(text: str) -> str:
    return text.removeprefix("\ufeff").strip(_WHITE_SPACE)


def _read(file: StrPath) -> tuple[str, str | None]:
    data = Path(file).expanduser().read_bytes()
    if data.startswith((codecs.BOM_UTF16_BE, codecs.BOM_UTF16_LE)):
        return data.decode("utf-16", "replace").strip(_WHITE_SPACE), None
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise ValueError(f"{file} is neither UTF-8 nor UTF-16 with a byte order mark") from None
    # In the untrimmed text, normalize the line ends as `Path.read_text` does.
    return _trimmed(text), None if text == _trimmed(text) else text.replace("\r\n", "\n")


def repository_password(password: str | None, file: StrPath | None) -> tuple[str, str | None]:
    """The password, and the untrimmed text of its file, which an existing repository may be encrypted with."""
    untrimmed = None
    if password is None and file is not None:
        password, untrimmed = _read(file)
    elif password is None or file is not None:
        raise TypeError("give either password or password_file")
    if file is None and password != _trimmed(password):
        message = "restic drops the white space or byte order mark around this password from a file: use password_file"
        warnings.warn(message, FluvialWarning, stacklevel=3)
    return password, untrimmed


def password_values(password: str | None, file: StrPath | None) -> dict[str, str]:
    """The password as a request for locations has it. Without one, the hub uses the repository's stored password."""
    if password is None and file is None:
        return {}
    password, untrimmed = repository_password(password, file)
    return {"password": password} | ({"password.untrimmed": untrimmed} if untrimmed else {})
