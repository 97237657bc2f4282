# SPDX-License-Identifier: GPL-2.0-or-later
"""A company's network on the loopback: a signed mirror with a login, and a proxy with its own CA.

Only the standard library is imported, so that a node can run the servers too.
"""

from __future__ import annotations

import base64
import contextlib
import email.utils
import hashlib
import http.server
import io
import ssl
import subprocess
import tarfile
import threading
import time
import urllib.parse
from pathlib import Path

USER, PASSWORD = "alice", "s3cr@t/#x"
LOGIN = f"{USER}:{urllib.parse.quote(PASSWORD, safe='')}@"
"""The login as it is written in a URL."""
SECRET = "s3cr"
"""A part of the password that looks the same in a URL."""
BASIC = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()

BEHIND_PROXY = "mirror.invalid"
"""A name that only the proxy knows."""


def _call(*argv, **options):
    return subprocess.run(argv, check=True, capture_output=True, **options).stdout


def make_certificates(directory):
    """Write ca.pem, and server.pem with a key and a certificate that this CA has signed."""
    new = "openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "group:P-256"
    _call(*new, "-subj", "/CN=Company CA", "-keyout", "ca.key", "-out", "ca.pem", cwd=directory)
    names = f"subjectAltName=DNS:{BEHIND_PROXY},DNS:localhost,IP:127.0.0.1"
    options = "-addext", names, "-addext", "basicConstraints=CA:false", "-keyout", "-"
    signer = "-CA", "ca.pem", "-CAkey", "ca.key"
    server = _call(*new, "-subj", "/CN=server", *options, *signer, cwd=directory)
    (directory / "server.pem").write_bytes(server)


def make_package(archive, name, compression="xz", **fields):
    """Add a package with the file /usr/share/NAME to the pool; return its entry for the index."""
    tree, deb = archive / "trees" / name, archive / f"pool/{name}_1_all.deb"
    for path in tree / "DEBIAN", tree / "usr/share", deb.parent:
        path.mkdir(parents=True, exist_ok=True)
    fields = {"Package": name, "Version": "1", "Architecture": "all", **fields}
    control = "".join(f"{field}: {value}\n" for field, value in fields.items())
    (tree / "DEBIAN/control").write_text(f"{control}Maintainer: nobody\nDescription: test\n")
    (tree / "usr/share" / name).write_text(f"{name}\n")
    _call("dpkg-deb", "--nocheck", "--root-owner-group", f"-Z{compression}", "-b", tree, deb)
    data = deb.read_bytes()
    place = f"Filename: pool/{deb.name}\nSize: {len(data)}\n"
    return f"{control}{place}SHA256: {hashlib.sha256(data).hexdigest()}\n\n"


def _write_tar(path, top, files):
    with tarfile.open(path, "w:xz") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(f"{top}/{name}")
            member.size = len(text.encode())
            tar.addfile(member, io.BytesIO(text.encode()))


def _list_sums(paths, top, algorithm="sha256"):
    return "".join(
        f" {hashlib.new(algorithm, path.read_bytes()).hexdigest()} {path.stat().st_size}"
        f" {path.relative_to(top)}\n"
        for path in paths
    )


def make_source_package(directory, name, version, files, patches):
    """Write a source package of upstream's `files` and Debian's `patches`; return its .dsc file."""
    directory.mkdir(parents=True, exist_ok=True)
    upstream = directory / f"{name}_{version.rpartition('-')[0]}.orig.tar.xz"
    debian = directory / f"{name}_{version}.debian.tar.xz"
    dsc = directory / f"{name}_{version}.dsc"
    _write_tar(upstream, name, files)
    _write_tar(debian, "debian/patches", {"series": "\n".join(patches), **patches})
    sums = _list_sums([upstream, debian], directory, "md5")
    dsc.write_text(f"Format: 3.0 (quilt)\nSource: {name}\nVersion: {version}\nFiles:\n{sums}")
    return dsc


def _describe_source(dsc):
    """Return the entry for the index of a source package in the pool."""
    name, version = dsc.stem.split("_")
    files = [dsc, *map(dsc.with_name, dsc.read_text().partition("Files:")[2].split()[2::3])]
    fields = f"Package: {name}\nBinary: {name}\nVersion: {version}\nDirectory: pool\n"
    return f"{fields}Checksums-Sha256:\n{_list_sums(files, dsc.parent)}\n"


def make_archive(archive, packages, sources=(), suite="trixie"):
    """Make a suite of `packages` and of the .dsc files `sources` in the pool, and sign it.

    The first call for an archive makes a key, which goes to key.asc.
    """
    top = archive / "dists" / suite
    binaries = (make_package(archive, name, **one) for name, one in packages.items())
    indexes = {
        top / "main/binary-amd64/Packages": "".join(binaries),
        top / "main/source/Sources": "".join(map(_describe_source, sources)),
    }
    for path, text in indexes.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    date = email.utils.formatdate(1e9, usegmt=True)
    release = f"Suite: {suite}\nDate: {date}\nSHA256:\n{_list_sums(indexes, top)}"
    (home := archive / "gnupg").mkdir(mode=0o700, exist_ok=True)
    gpg = "gpg", "--homedir", home, "--batch", "--passphrase", ""
    try:
        if not (archive / "key.asc").exists():
            _call(*gpg, "--quick-generate-key", "Company", "ed25519", "sign", "never")
            (archive / "key.asc").write_bytes(_call(*gpg, "--armor", "--export"))
        (top / "InRelease").write_bytes(_call(*gpg, "--clearsign", input=release.encode()))
    finally:
        _call("gpgconf", "--homedir", home, "--kill", "gpg-agent")


class Server(http.server.ThreadingHTTPServer):
    """Serves a directory, as a mirror or as a proxy that intercepts TLS."""

    def __init__(self, directory, certificate, port=0):
        super().__init__(("127.0.0.1", port), Handler)
        self.directory = Path(directory)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(certificate)
        self.place = f"127.0.0.1:{self.server_port}"
        self.uses_tls = False
        self.login_header = None
        """Authorization for a mirror that needs the login, Proxy-Authorization for a proxy."""
        self.failures = 0
        """So many requests get the status 503."""
        self.delay_s = 0

    def handle_error(self, *_):
        """Clients that refuse the certificate, or give up, are expected."""

    @contextlib.contextmanager
    def running(self):
        self.daemon_threads = False
        thread = threading.Thread(target=self.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield self
        finally:
            self.shutdown()
            thread.join()
            self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    is_tunnel = False

    def log_message(self, *_):
        pass

    def handle(self):
        if self.server.uses_tls:
            self._handle_with_tls()
        else:
            super().handle()

    def _handle_with_tls(self):
        with self.server.context.wrap_socket(self.request, server_side=True) as self.request:
            self.rfile.close()
            self.setup()
            with self.rfile:
                super().handle()
            self.request.unwrap()  # OpenSSL reports an error for a connection that merely closes

    def _answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _check_login(self):
        header = self.server.login_header
        if not header or self.is_tunnel or self.headers[header] == BASIC:
            return True
        self._answer(401 if header == "Authorization" else 407)
        return False

    def do_CONNECT(self):
        if self._check_login():
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            self.is_tunnel = True
            self._handle_with_tls()

    def do_GET(self):
        if not self._check_login():
            return
        time.sleep(self.server.delay_s)
        path = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path)
        if self.server.failures:
            self.server.failures -= 1
            self._answer(503, b"busy")
        elif (file := self.server.directory / path.lstrip("/")).is_file():
            self._answer(200, file.read_bytes())
        else:
            self._answer(404)
