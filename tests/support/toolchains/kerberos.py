"""A real Kerberos server (MIT krb5) on loopback, and programs that can log in with it.

conda-forge has builds of the server, of Python's gssapi and of librdkafka that work together. Debian's librdkafka would
do as well, but pip can only compile gssapi.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from support.processes.ports import free_ports
from support.toolchains.installs import conda_files, run

REALM = "EXAMPLE.TEST"
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
PACKAGES = [f"python={PYTHON}", "krb5", "cyrus-sasl", "python-gssapi", "python-confluent-kafka"]

CLIENT_CONFIG = """
[libdefaults]
 default_realm = {realm}
 dns_lookup_kdc = false
 dns_lookup_realm = false
 dns_canonicalize_hostname = false
 rdns = false
 udp_preference_limit = 1
[realms]
 {realm} = {{
  kdc = 127.0.0.1:{port}
 }}
"""
SERVER_CONFIG = """
[kdcdefaults]
 kdc_listen = ""
 kdc_tcp_listen = 127.0.0.1:{port}
[realms]
 {realm} = {{
  database_name = {directory}/principals
  key_stash_file = {directory}/stash
 }}
[logging]
 kdc = FILE:{directory}/kdc.log
"""


def packages() -> Path:
    """The directory with the programs. Skips the test if they cannot be installed."""
    return conda_files("kerberos", *PACKAGES)


class KerberosServer:
    """`environment` is for programs that log in, and also lets this Python import gssapi."""

    def __init__(self, directory: Path) -> None:
        self._packages = packages()
        # Its librdkafka supports Kerberos, unlike that of the package index.
        self.python = str(self._packages / "bin" / "python")
        self._directory = directory
        (port,) = free_ports(1)
        directory.mkdir(parents=True, exist_ok=True)
        self.config = directory / "krb5.conf"
        self.config.write_text(CLIENT_CONFIG.format(realm=REALM, port=port))
        server_config = directory / "kdc.conf"
        server_config.write_text(SERVER_CONFIG.format(realm=REALM, port=port, directory=directory))
        self.environment = {
            **os.environ,
            "KRB5_CONFIG": str(self.config),
            "KRB5_KDC_PROFILE": str(server_config),
            "KRB5CCNAME": f"FILE:{directory}/tickets",
            "PATH": f"{os.environ['PATH']}:{self._packages / 'bin'}",  # librdkafka runs kinit
            "PYTHONPATH": str(self._packages / "lib" / f"python{PYTHON}" / "site-packages"),
        }
        # Java asks for the name of an address, and uses it in the principal of the broker.
        names = directory / "hosts"
        names.write_text("127.0.0.1 127.0.0.1\n")
        self.java_options = f"-Djava.security.krb5.conf={self.config} -Djdk.net.hosts.file={names}"
        self._process: subprocess.Popen[str] | None = None

    def keytab(self, principal: str) -> Path:
        """The file with the key of a principal. Adds the principal if it does not exist."""
        path = self._directory / f"{principal.replace('/', '_')}.keytab"
        if path.exists():
            return path
        for query in (f"addprinc -randkey {principal}", f"ktadd -k {path} {principal}"):
            self._run("kadmin.local", "-q", query)
        return path

    def _run(self, program: str, *arguments: str) -> None:
        command = str(self._packages / "sbin" / program)
        run(command, *arguments, directory=self._directory, environment=self.environment)

    def __enter__(self) -> KerberosServer:
        self._run("kdb5_util", "create", "-s", "-P", "master")
        command = [str(self._packages / "sbin" / "krb5kdc"), "-n"]
        self._process = subprocess.Popen(command, env=self.environment, stderr=subprocess.PIPE, text=True)
        assert self._process.stderr is not None
        started = self._process.stderr.readline()
        assert "starting" in started, started
        return self

    def __exit__(self, *exception: object) -> None:
        assert self._process is not None and self._process.stderr is not None
        self._process.kill()
        self._process.wait()
        self._process.stderr.close()
