"""The client's methods for backups whose source or repository is a directory or a URI."""

from __future__ import annotations

from collections.abc import Iterable

from .. import _kinds as kinds
from .._passwords import password_values
from .._specs import BackendOptions, Named, as_arguments, location_uri
from .._util import Json, StrPath, as_list, compact
from ..triggers import Cron
from .locations import as_command_failure, ask_about
from .run import AsyncRun
from .transport import AsyncTransport


class AsyncBackups:
    """The client's methods for backups whose source or repository is a directory or a URI."""

    _hub: AsyncTransport
    namespace: str

    async def backup(
        self,
        source: StrPath | Named,
        to: StrPath | Named,
        *,
        password: str | None = None,
        password_file: StrPath | None = None,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        follow_links: bool = False,
        options: BackendOptions | None = None,
        check: bool = False,
        schedule: Cron | None = None,
        allow_left_out: bool = False,
        timeout: float = 86400,
    ) -> AsyncRun:
        """Writes a snapshot, and waits for it. A repeat uses the same dataset and repository.

        Args:
            source: A directory, a URI, a dataset or its name.
            to: A directory, a URI, a repository or its name. An empty place becomes a repository.
            password: Encrypts the backups, which are lost without it. The fleet remembers it.
            password_file: Instead of `password`: a file, which is read as restic reads it.
            include: As for `sync`.
            exclude: As for `sync`.
            follow_links: As for `sync`.
            options: As for `sync`, such as `profile` and `endpoint`.
            check: Verify the repository's structure afterwards.
            schedule: Repeat at these times, and do not wait.
            allow_left_out: Succeed although the snapshot lacks data, such as a file whose name is not UTF-8.
            timeout: Seconds to wait.

        Raises:
            CommandFailed: The backup was refused, has failed, or has not ended in time.

        """
        spec = compact(check=check or None) | (schedule._spec() if schedule else {})
        command = {"backup": kinds.BACKUP.manifest(self.namespace, None, spec)}
        repository = {"command": command, "password": password_values(password, password_file)}
        selection = compact(include=as_list(include), exclude=as_list(exclude), followLinks=follow_links or None)
        ends = (as_arguments(source), as_arguments(to))
        with as_command_failure():
            answer = await ask_about(
                self._hub, self.namespace, *ends, options, timeout=timeout, repository=repository, **selection
            )
            run = AsyncRun(self._hub, kinds.BACKUP, answer["created"])
            return run if schedule else await run.wait(timeout=timeout, allow_left_out=allow_left_out)

    async def restore(
        self,
        repository: StrPath | Named,
        to: StrPath,
        *,
        password: str | None = None,
        password_file: StrPath | None = None,
        snapshot: str | None = None,
        from_dataset: str | None = None,
        paths: str | Iterable[str] = (),
        options: BackendOptions | None = None,
        allow_left_out: bool = False,
        timeout: float = 86400,
    ) -> AsyncRun:
        """Restores a snapshot, and waits for it. The fleet need not know the repository.

        Args:
            repository: A directory, a URI, a repository or its name.
            to: A new or empty directory or URI.
            password: As for `backup`.
            password_file: As for `backup`.
            snapshot: The beginning of a snapshot's id. Default: the newest.
            from_dataset: Whose newest snapshot to take, if the repository has the backups of several sources.
            paths: The files and directories to restore. Default: all.
            options: As for `sync`, such as `profile` and `endpoint`.
            allow_left_out: As for `backup`.
            timeout: Seconds to wait.

        Raises:
            CommandFailed: The restore was refused, has failed, or has not ended in time.

        """
        spec = compact(snapshot=snapshot, fromDataset=from_dataset, paths=as_list(paths))
        command = {"restore": kinds.RESTORE.manifest(self.namespace, None, spec)}
        request = {"command": command, "password": password_values(password, password_file)}
        ends = (as_arguments(repository), location_uri(to))
        with as_command_failure():
            answer = await ask_about(self._hub, self.namespace, *ends, options, timeout=timeout, repository=request)
            run = AsyncRun(self._hub, kinds.RESTORE, answer["created"])
            return await run.wait(timeout=timeout, allow_left_out=allow_left_out)

    async def snapshots(
        self,
        location: StrPath,
        *,
        password: str | None = None,
        password_file: StrPath | None = None,
        options: BackendOptions | None = None,
        timeout: float = 600,
    ) -> list[Json]:
        """The newest 200 snapshots of the repository in a directory or at a URI, newest first.

        Nothing is registered. The arguments are those of `restore`.
        """
        request = {"command": "list", "password": password_values(password, password_file)}
        uri = location_uri(location)
        with as_command_failure():
            answer = await ask_about(self._hub, self.namespace, uri, [], options, timeout=timeout, repository=request)
        return list(answer["snapshots"])
