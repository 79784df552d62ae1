"""Turns a function, script or command into the processor of a DataProcess, and decodes what a function returned."""

import base64
import functools
import hashlib
import inspect
import io
import os
import pickle
import re
import shlex
import sys
import threading
import zipfile
import zlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

import cloudpickle

from . import _runner
from ._config import Options
from ._util import Json, StrPath
from .errors import FluvialError

type Work = Callable[..., Any] | StrPath | Sequence[str]

FUNCTION_HEADER = "# A Python function, packed by the Fluvial SDK.\n"
# The size limit for a pickled call. The whole object on the hub may have at most 1.5 MiB.
MAX_CALL_BYTES = 512 << 10
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
RESULT_LINE = re.compile(re.escape(_runner.LOG_PREFIX) + r"(\w+):(\d+):([\w+/=]*)\n")

_registry_lock = threading.Lock()


def script(
    work: Work, args: Sequence[Any], kwargs: Mapping[str, Any], include: Sequence[ModuleType], interpreter: str | None
) -> Json:
    """The `source`, `command` and default `image` of a script processor."""
    command = ["/bin/sh", "-e"]
    if callable(work):
        source, command = _pack(work, args, kwargs, include), _python()
    elif args or kwargs or include:
        raise TypeError("args, kwargs and include are for functions: give a script its settings with env=")
    elif isinstance(work, os.PathLike) or (isinstance(work, str) and re.fullmatch(r"\S+\.(py|sh)", work)):
        source = Path(work).expanduser().read_text(encoding="utf-8")
        command = _python() if Path(work).suffix == ".py" else _shebang(source) or command
    elif isinstance(work, str):
        source, command = work, _shebang(work) or command
    elif isinstance(work, list | tuple) and work:
        source = f"exec {shlex.join(map(str, work))}"
    else:
        raise TypeError(f"expected a function, a script's text or path, or a command as a list, not {work!r}")
    return {"source": source, "command": [interpreter] if interpreter else command, "image": f"python:{PYTHON}-slim"}


def _shebang(source: str) -> list[str]:
    return source[2:].partition("\n")[0].split() if source.startswith("#!") else []


def _python() -> list[str]:
    """The command that runs Python. It prefers the caller's own interpreter, if the cluster has it at the same path."""
    candidates = shlex.join([sys.executable, f"python{PYTHON}"])
    choose = f'for p in {candidates}; do "$p" -V >/dev/null 2>&1 && exec "$p" -u "$0"; done; exec python3 -u "$0"'
    return ["/bin/sh", "-c", choose]


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, value: object) -> Any:
        # Refuse to pickle credentials, because everybody who may read the operation can read the pickle.
        if isinstance(value, Options):
            raise TypeError("it refers to a Fluvial client, dataset or file system; use its path argument instead")
        return super().reducer_override(value)


def _own_package(function: Callable[..., Any]) -> list[ModuleType]:
    """The function's package, which is sent along. Empty for an installed package, which the cluster must have too."""
    while isinstance(function, functools.partial):
        function = function.func
    name = getattr(function, "__module__", None) or ""
    package = name.partition(".")[0]
    file = getattr(sys.modules.get(name), "__file__", None)
    if not file or package in sys.stdlib_module_names or {"site-packages", "dist-packages"} & set(Path(file).parts):
        return []
    return [sys.modules.get(package, sys.modules[name])]


def _sibling_modules(function: Callable[..., Any]) -> list[ModuleType]:
    """The loaded modules and packages beside the script or notebook. Only what the function uses of them is sent."""
    while isinstance(function, functools.partial):
        function = function.func
    home = Path(os.path.abspath(getattr(function, "__globals__", {}).get("__file__", "notebook"))).parent
    if not _own_package(function) and getattr(function, "__module__", None) != "__main__":
        return []
    found = []
    for name, module in sys.modules.copy().items():
        # Use `vars`, because any attribute access would load a lazy module.
        file = vars(module).get("__file__") if type(module) is ModuleType else None
        stem = os.path.join(home, *name.split("."))
        if file in (f"{stem}.py", os.path.join(stem, "__init__.py")) and module.__name__ == name:
            found.append(module)
    return found


def _pack(
    function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any], include: Sequence[ModuleType]
) -> str:
    name = getattr(function, "__name__", type(function).__name__)
    try:
        inspect.signature(function, follow_wrapped=False).bind(Path(), *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{name}() is called with the dataset's path, then args and kwargs: {error}") from None
    except ValueError:
        pass  # Some built-in functions have no signature.
    buffer = io.BytesIO()
    with _registry_lock:
        registered = cloudpickle.list_registry_pickle_by_value()
        sent = (*_own_package(function), *_sibling_modules(function), *include)
        modules = {module for module in sent if module.__name__ not in registered}
        for module in modules:
            cloudpickle.register_pickle_by_value(module)
        try:
            _Pickler(buffer).dump((function, tuple(args), dict(kwargs)))
        except (TypeError, pickle.PicklingError) as error:
            raise TypeError(f"{name}() cannot be sent to a cluster: {error}") from error
        finally:
            for module in modules:
                cloudpickle.unregister_pickle_by_value(module)
    call = zlib.compress(buffer.getvalue())
    if len(call) > MAX_CALL_BYTES:
        raise ValueError(
            f"{name}() with its arguments and globals has {len(call)} bytes compressed, over {MAX_CALL_BYTES}: "
            "put large inputs into a dataset"
        )
    arguments = (PYTHON, _libraries(), base64.b64encode(call).decode())
    # Put the packed data on a line of its own, so that no traceback quotes it.
    start = f"PACKED = {arguments!r}\nif __name__ == '__main__':\n    main(*PACKED)\n"
    return f"{FUNCTION_HEADER}{inspect.getsource(_runner)}\n{start}"


@functools.cache
def _libraries() -> str:
    """A zip file of cloudpickle, so that a bare Python can load the function."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for file in sorted(Path(cloudpickle.__file__).parent.glob("*.py")):
            archive.writestr(f"cloudpickle/{file.name}", file.read_bytes())
    return base64.b64encode(buffer.getvalue()).decode()


def unpickle_result(result: str, log: str) -> Any:
    """Reassembles a pickled return value from the log, which may also hold the values of earlier attempts."""
    checksum = result.removeprefix(_runner.PICKLED)
    parts = {int(start): text for tag, start, text in RESULT_LINE.findall(log) if tag == checksum}
    data = base64.b64decode("".join(parts[start] for start in sorted(parts)))
    if hashlib.sha256(data).hexdigest() != checksum:
        raise FluvialError("the log no longer holds the whole result: print less, or write the result to a dataset")
    return pickle.loads(zlib.decompress(data))
