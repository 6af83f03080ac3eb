"""Makes the certificate for the tests with TLS."""

import subprocess


def make(folder):
    """Returns the paths of a new certificate for 127.0.0.1 and of its key. The certificate is its own authority."""
    certificate, key = folder / "tls.crt", folder / "tls.key"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split()
    result = subprocess.run([*request, "-out", certificate, "-keyout", key], capture_output=True, text=True)
    if result.returncode:
        raise RuntimeError(f"openssl made no certificate: {result.stderr}")
    return certificate, key
