# SPDX-License-Identifier: GPL-2.0-or-later
"""Downloads by the host's apt and by the wheel's, from signed mirrors on the loopback."""

from __future__ import annotations

import os
import shutil
import socket
import traceback
from pathlib import Path

import pytest

from ssi.common.errors import BuildError
from ssi.host.build import apt, aptrun, mirrors, supplied
from ssi.host.build.bundles import APT
from ssi.host.build.digest import sum_file
from ssi.host.build.options import Report
from ssi.host.build.plan import ensure
from ssi.host.proxies import read_proxies
from support import company
from support.company import BEHIND_PROXY, LOGIN, PASSWORD, SECRET, USER
from support.marks import slowly
from support.reports import Notes

PACKAGES = {
    "apt": {"Depends": "library"},
    "essential": {"Essential": "yes"},
    "required": {"Priority": "required"},
    "library": {},
    "wanted": {"Depends": "needed", "Recommends": "advised"},
    "needed": {},
    "advised": {},
    "broken": {"Depends": "absent"},
}
BASE = ["apt", "essential", "library", "required"]
DEB = "debian/pool/wanted_1_all.deb"


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    top = tmp_path_factory.mktemp("company")
    company.make_certificates(top)
    source = company.make_source_package(top / "debian/pool", "daemon", "1.0-1", {"a.c": ""}, {})
    company.make_archive(top / "debian", PACKAGES, [source])
    company.make_archive(top / "other", {})
    return top


@pytest.fixture(scope="module")
def bundle(tmp_path_factory):
    """The archive that `make package` puts into the wheel."""
    path = tmp_path_factory.mktemp("shipped") / "apt.tar"
    try:
        path.symlink_to(ensure(APT.archive, Report()))
    except BuildError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))
    path.with_suffix(".tar.digest").write_text("1")
    return path


class Host:
    """A host with its own /etc/apt, which trusts the mirror's key."""

    def __init__(self, top, server):
        self.top, self.server, self.etc = top, server, top / "etc"
        self.cache = top / "cache"
        self.notes = Notes()

    def configure(self, text):
        with (self.etc / "apt.conf").open("a") as file:
            file.write(f"{text}\n")

    def download(self, *names):
        self.apt = apt.Apt(self.cache / "apt", mirrors.find_mirror())
        self.apt.update(["trixie"], self.notes)
        files = self.apt.download_closure(names, self.notes)
        for file in files:
            assert sum_file(file) == sum_file(self.top / "served/debian/pool" / file.name)
        return [file.name.partition("_")[0] for file in files]

    def fail(self, *names):
        """Return all that a failed download tells the user."""
        with pytest.raises(BuildError) as caught:
            self.download(*names)
        chain = traceback.format_exception(caught.value)
        return f"{''.join(chain)} {caught.value.hint} {self.notes.lines}"


@pytest.fixture(params=["own apt", "wheel's apt"])
def host(request, made, tmp_path, monkeypatch):
    if request.param == "wheel's apt":
        monkeypatch.setattr(aptrun, "BUNDLE", request.getfixturevalue("bundle"))
        monkeypatch.setenv("PATH", str(tmp_path / "nothing"))
    for name in os.environ:
        if name.lower().endswith("_proxy") or name.startswith("SSL_CERT"):
            monkeypatch.delenv(name)
    shutil.copytree(made / "debian", tmp_path / "served/debian", ignore=lambda *_: ["gnupg"])
    with company.Server(tmp_path / "served", made / "server.pem").running() as server:
        host = Host(tmp_path, server)
        for name in "apt.conf.d", "auth.conf.d", "trusted.gpg.d":
            (host.etc / name).mkdir(parents=True)
        shutil.copy(made / "debian/key.asc", host.etc / "trusted.gpg.d")
        (tmp_path / "first.conf").write_text(f'Dir::Etc "{host.etc}";\n')
        host.configure('Acquire::Retries::Delay "false";')
        read_sources = mirrors.read_sources
        monkeypatch.setattr(mirrors, "read_sources", lambda: read_sources(host.etc))
        monkeypatch.setenv("APT_CONFIG", str(tmp_path / "first.conf"))
        monkeypatch.setenv("XDG_CACHE_HOME", str(host.cache))
        monkeypatch.setenv("SSI_MIRROR", f"http://{server.place}/debian")
        monkeypatch.setenv("SSI_ARCHIVE", "")
        yield host


def test_a_root_gets_the_base_and_its_dependencies_also_without_a_network(host):
    assert host.download() == BASE
    assert not host.apt.read_keys()
    wanted = sorted([*BASE, "needed", "wanted"])
    assert host.download("wanted") == wanted
    host.server.failures = 1000
    assert host.download("wanted") == wanted
    assert "using the cached packages" in host.notes


def test_a_source_package_is_verified_and_cached(host):
    def download(name="daemon"):
        sources = apt.Apt(host.cache / "apt", mirrors.find_mirror())
        sources.update(["trixie"], host.notes, "deb-src")
        files = sources.download_newest_source(name, host.cache / "daemon")
        return {file.name: file.read_bytes() for file in files}

    served = {path.name: path.read_bytes() for path in host.top.glob("served/*/pool/daemon_*")}
    assert download() == served
    with pytest.raises(BuildError, match="cannot download the source package wanted: Unable"):
        download("wanted")
    (host.cache / "daemon/daemon_1.0-1.dsc").write_text("damaged")
    assert download() == served
    host.server.failures = 1000
    assert download() == served

    host.server.failures = 0
    name = "daemon_1.0.orig.tar.xz"
    (host.cache / "daemon" / name).unlink()
    (host.top / "served/debian/pool" / name).write_bytes(served[name][:-1] + b"?")
    with pytest.raises(BuildError, match="Hash Sum mismatch"):
        download()


def test_a_package_that_cannot_be_installed_is_named(host):
    assert "Unable to locate package wan.ed" in host.fail("wan.ed")
    assert "Depends: absent" in host.fail("broken")


def test_a_wrong_key_is_refused(host, made):
    shutil.copy(made / "other/key.asc", host.etc / "trusted.gpg.d")
    said = host.fail()
    assert "NO_PUBKEY" in said or "Missing key" in said
    assert "add the mirror's key" in said


def test_the_key_that_the_sources_name_goes_into_the_root(host, monkeypatch):
    key = (host.etc / "trusted.gpg.d/key.asc").rename(host.top / "key.asc")
    url = os.environ["SSI_MIRROR"]
    monkeypatch.delenv("SSI_MIRROR")
    (host.etc / "sources.list").write_text(f"deb [signed-by={key}] {url} trixie main\n")
    assert host.download() == BASE
    assert host.apt.render_sources() == f"deb {url} trixie main\n"
    [(name, data)] = host.apt.read_keys().items()
    assert (Path(name).suffix, data) == (".asc", key.read_bytes())


def test_a_changed_package_is_refused_on_the_mirror_and_replaced_in_the_cache(host):
    host.download("wanted")
    cached = host.apt.archives / "wanted_1_all.deb"
    changed = cached.read_bytes()[:-1] + b"?"
    cached.write_bytes(changed)
    host.download("wanted")
    for path in cached, host.top / "served" / DEB:
        path.write_bytes(changed)
    assert "Hash Sum mismatch" in host.fail("wanted")
    assert not cached.exists()


@pytest.mark.parametrize(
    "place", ["SSI_MIRROR", "auth.conf.d/a.conf", *slowly("sources.list", "auth.conf")]
)
def test_a_login_is_used_and_is_neither_shown_nor_stored(host, monkeypatch, place):
    host.server.login_header = "Authorization"
    plain = os.environ["SSI_MIRROR"]
    url = plain.replace("://", f"://{LOGIN}")
    if place == "SSI_MIRROR":
        assert "give the login" in host.fail()
        monkeypatch.setenv("SSI_MIRROR", url)
    elif place == "sources.list":
        monkeypatch.delenv("SSI_MIRROR")
        (host.etc / place).write_text(f"deb {url} trixie main\n")
    else:
        (host.etc / place).write_text(
            f"machine {plain}\nlogin {USER} password {PASSWORD}\n"
            "machine elsewhere.invalid login bob password unrelated\n"
        )
    assert host.download() == BASE
    assert apt.probe_mirror() == plain
    assert host.apt.render_sources() == f"deb {plain} trixie main\n"
    assert read_proxies().apt_logins == f"machine {plain} login {USER} password {PASSWORD}\n"
    (host.top / "served" / DEB).unlink()
    assert SECRET not in host.fail("wanted")
    stored = (path for path in (host.cache / "apt").rglob("*") if path.is_file())
    assert not [path for path in stored if SECRET.encode() in bytes(path) + path.read_bytes()]


@pytest.mark.parametrize("trust", ["SSL_CERT_FILE", *slowly("CAInfo", "the host's store")])
def test_a_proxy_with_a_login_and_its_own_ca(host, made, monkeypatch, trust):
    host.server.login_header = "Proxy-Authorization"
    monkeypatch.setenv("SSI_MIRROR", f"https://{BEHIND_PROXY}/debian")
    monkeypatch.setenv("https_proxy", f"http://{LOGIN}{host.server.place}")
    if trust == "SSL_CERT_FILE":
        said = host.fail()
        assert "set SSL_CERT_FILE to the certificate" in said
        assert SECRET not in said
        monkeypatch.setenv("SSL_CERT_FILE", str(made / "ca.pem"))
    elif trust == "CAInfo":
        host.configure(f'Acquire::https::CAInfo "{made}/ca.pem";')
    else:
        monkeypatch.setattr("ssi.host.build.credentials.TRUST_STORES", [made / "ca.pem"])
    assert host.download() == BASE
    assert (made / "ca.pem").read_text() in read_proxies().certificates


def test_finished_images_come_from_a_busy_https_server_with_a_login(host, made, monkeypatch):
    host.server.uses_tls, host.server.login_header, host.server.failures = True, "Authorization", 2
    monkeypatch.setenv("SSL_CERT_FILE", str(made / "ca.pem"))
    (host.top / "served/SHA256SUMS").write_text(f"{'0' * 64}  image\n")
    sums = supplied._read_sums(f"https://{LOGIN}{host.server.place}", host.top)
    assert sums == {"image": "0" * 64}


def test_a_busy_default_archive_replaces_the_mirror(host, monkeypatch):
    url = os.environ["SSI_MIRROR"].replace("://", f"://{LOGIN}")
    host.configure(f'Acquire::Snapshots::URI::Origin::Debian "{url}";')
    monkeypatch.delenv("SSI_ARCHIVE")
    monkeypatch.setenv("SSI_MIRROR", f"file:{host.top}/nothing")
    host.server.login_header, host.server.failures = "Authorization", 2
    assert host.download() == BASE
    assert "using the archive" in host.notes


def test_only_a_server_that_accepts_the_connection_gets_a_second_attempt(host, monkeypatch):
    attempts, hasty = [], ("-oAcquire::Retries=0", "-oAcquire::http::Timeout=1")

    def run_apt(argv, **options):
        attempts.append(argv)
        try:
            return aptrun.run_apt(argv, **options)
        finally:
            host.server.delay_s = 0

    monkeypatch.setattr(apt, "run_apt", run_apt)
    host.server.delay_s = 1.5
    sha256 = sum_file(host.top / "served" / DEB)
    apt.download_file(f"http://{host.server.place}/{DEB}", sha256, host.top / "got", hasty)
    assert sum_file(host.top / "got") == sha256
    attempts.clear()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/{DEB}"
        with pytest.raises(BuildError, match="Could not connect"):
            apt.download_file(url, sha256, host.top / "got", hasty)
    assert len(attempts) == 1


def test_a_host_without_debian_among_its_sources_gets_the_default_ones(host, bundle, monkeypatch):
    monkeypatch.setattr(aptrun, "BUNDLE", bundle)
    assert mirrors.find_security() is None, "SSI_MIRROR may be the only way out of this network"
    monkeypatch.delenv("SSI_MIRROR")
    (host.etc / "sources.list").write_text("deb http://ubuntu.invalid/ubuntu noble main\n")
    mirror, security = mirrors.find_mirror(), mirrors.find_security()
    assert (mirror.uri.rpartition("/")[2], security.uri) == ("debian", f"{mirror.uri}-security")
    keyring = Path(dict(mirror.options)["signed-by"])
    assert b"Debian Archive Automatic Signing Key (13/trixie)" in keyring.read_bytes()
