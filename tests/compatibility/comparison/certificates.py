"""Makes the certificates of the TLS cases, with the commands that operators commonly use."""

import hashlib
import ssl
import subprocess
from pathlib import Path

_NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def create(folder: Path) -> None:
    """Writes NAME.crt and NAME.key for `self-signed`, `ca`, `signed` and `v1`."""

    def openssl(arguments: str) -> str:
        command = ["openssl", *arguments.split()]
        done = subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True)
        return done.stdout + done.stderr

    def request(name: str, options: str) -> None:
        openssl(f"req {_NEW_KEY} -subj /CN={name} -keyout {name}.key {options}")

    request("self-signed", "-x509 -out self-signed.crt")
    request("ca", "-x509 -out ca.crt")

    by_ca = "-CA ca.crt -CAkey ca.key"
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    request("signed", f"{by_ca} {extensions} -out signed.crt")

    # From OpenSSL 3.2 on, version 1 must be asked for.
    if "-x509v1" in openssl("req -help"):
        request("v1", f"{by_ca} -x509v1 -config /dev/null -out v1.crt")
    else:
        request("v1", "-out v1.csr")
        openssl(f"x509 -req -in v1.csr {by_ca} -out v1.crt")
    if "Version: 1 " not in openssl("x509 -in v1.crt -noout -text"):
        raise RuntimeError("openssl did not make a version 1 certificate")


def fingerprint(certificate: Path) -> str:
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate.read_text())).hexdigest()
