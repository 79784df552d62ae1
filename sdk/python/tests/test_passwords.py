import pytest
from support import unique

import fluvial
from fluvial._passwords import repository_password

pytestmark = pytest.mark.filterwarnings("error::fluvial.FluvialWarning")


@pytest.fixture
def register(client, tmp_path):
    def register(**password):
        client.create_repository(unique("safe"), tmp_path / "safe", cluster="a", **password).delete()

    return register


def test_password_files_are_read_as_restic_reads_them(register, tmp_path):
    register(password="pä ss\x1f")
    for encoding in ("utf-16-le", "utf-16-be", "utf-8"):
        (tmp_path / "password").write_bytes("\ufeff pä ss\x1f\xa0\r\n".encode(encoding))
        assert repository_password(None, tmp_path / "password")[0] == "pä ss\x1f"
    register(password_file=tmp_path / "password")
    with pytest.raises(TypeError, match="either"):
        register(password="p", password_file=tmp_path / "password")


@pytest.mark.parametrize("password", ["secret ", "secret \n"])
def test_a_repository_with_an_untrimmed_password_opens_from_its_file(register, tmp_path, password):
    with pytest.warns(fluvial.FluvialWarning, match="password_file"):
        register(password=password)
    (tmp_path / "password").write_text("secret \n")
    register(password_file=tmp_path / "password")


def test_an_empty_password_creates_no_repository(register):
    with pytest.raises(fluvial.NotReady, match="the password is empty"):
        register(password="")
