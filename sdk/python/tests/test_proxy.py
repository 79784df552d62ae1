import pytest

from fluvial._proxy import proxy_for


@pytest.mark.parametrize(
    ("exceptions", "exempt", "proxied"),
    [
        (",", "localhost 127.0.0.2 [::1]", "hub.example 10.1.2.3"),
        ("other,*", "hub.example 10.1.2.3", ""),
        (",x:y, .Corp.example,", "corp.example a.corp.example", "notcorp.example x"),
        ("*.corp.example", "a.corp.example", "corp.example"),
        ("a.example:7461,b.example:443", "a.example", "b.example"),
        ("10.0.0.0/8,fd00::/8", "10.255.2.3 [fd12::1]", "hub.example 11.0.0.0"),
        ("10.0.0.2:7461,[fd00::2]:7461,[fd00::3]:443", "10.0.0.2 [fd00::2]", "[fd00::3]"),
    ],
)
def test_no_proxy_is_matched_against_the_hub(monkeypatch, exceptions, exempt, proxied):
    monkeypatch.setenv("https_proxy", "10.1.1.1:3128")
    monkeypatch.setenv("no_proxy", exceptions)
    for host in exempt.split():
        assert proxy_for(f"https://{host}:7461") is None, host
    for host in proxied.split():
        assert proxy_for(f"https://{host}:7461") == "http://10.1.1.1:3128", host
