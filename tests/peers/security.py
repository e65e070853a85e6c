"""Security settings for the tests. Apache Kafka and pillion get the same ones."""

import ssl

from harness import run

ADMIN = "admin"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
# Kafka's broker reaches its controller anonymously.
SUPER_USERS = {"super.users": f"User:{ADMIN};User:ANONYMOUS"}


def password(user):
    return f"{user}-secret"


def sasl_settings(protocol, users=()):
    """Broker settings for SCRAM, and for PLAIN with `users` and the administrator."""
    logins = " ".join(f'user_{user}="{password(user)}"' for user in (ADMIN, *users))
    prefix = f"listener.name.{protocol.lower()}"
    own_login = f'username="{ADMIN}" password="{password(ADMIN)}"'
    return {
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        f"{prefix}.plain.sasl.jaas.config": f"{PLAIN_MODULE} required {own_login} {logins};",
        f"{prefix}.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        f"{prefix}.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
    }


def tls_settings(folder):
    """Writes `folder`/ca.pem and a certificate for localhost that it signed. Returns the broker's settings."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    # Python's strict verification refuses an authority without a key usage.
    authority = ["-subj", "/CN=Test CA", "-addext", "keyUsage=keyCertSign"]
    run([*request, *authority, "-keyout", folder / "ca.key", "-out", folder / "ca.pem"])
    request += ["-subj", "/CN=localhost", "-CA", folder / "ca.pem", "-CAkey", folder / "ca.key"]
    request += ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    run([*request, "-keyout", folder / "broker.key", "-out", folder / "broker.crt"])
    (folder / "broker.pem").write_text((folder / "broker.key").read_text() + (folder / "broker.crt").read_text())
    return {
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": folder / "broker.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": folder / "ca.pem",
    }


def tls_client(ca):
    return ssl.create_default_context(cafile=ca)


def java_login(path, user=ADMIN, ca=None):
    """Writes the properties with which a Java client logs in as a PLAIN user, over TLS if `ca` is given."""
    lines = [
        f"security.protocol={'SASL_SSL' if ca else 'SASL_PLAINTEXT'}",
        "sasl.mechanism=PLAIN",
        f'sasl.jaas.config={PLAIN_MODULE} required username="{user}" password="{password(user)}";',
    ]
    if ca:
        lines += ["ssl.truststore.type=PEM", f"ssl.truststore.location={ca}"]
    path.write_text("\n".join(lines) + "\n")
    return path
