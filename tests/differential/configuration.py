"""Starts a broker from a JAAS file, and from an image's variables, and records who can log in."""

import os
import tempfile
from pathlib import Path
from unittest.mock import patch

from harness import any_broker
from protocol import Connection
from security import PLAIN_MODULE

from client import Client, summary

OWN_LOGIN = f'{PLAIN_MODULE} required username="admin" password="admin" user_admin="admin"'
JAAS_FILE = f"""\
KafkaServer {{ {OWN_LOGIN} user_general="a"; }};
sasl_plaintext.KafkaServer {{
  {OWN_LOGIN}
  user_whole="${{one}}" user_part="x${{two}}${{/}}" user_braces="x${{{{one}}}}" user_nested="x${{three}}"
  user_twice="a" user_twice="b" user_octal="\\141" user_bare=a// user_comment="a"
  / user_slash="a" user_after="a"
  ;
  {PLAIN_MODULE} required user_twice="c" user_second="a";
}};
"""
PROPERTIES = "-Done=early -Done=a -Dtwo='a b' -Dthree=${one}"
JAAS_LINE = (
    f'{OWN_LOGIN} \\ user_whole="${{env:SECRET}}" \\\n   user_part="x\\\\"" user_braces="x${{one}}" user_octal="\\u0061" '
    'user_twice="\\a" user_bare=a// user_comment="a"\\n/ user_slash="a" user_after="a"\\n;'
)
USERS = ["general", "whole", "part", "braces", "nested", "twice", "octal", "second"]
USERS += ["bare", "comment", "slash", "after"]
PASSWORDS = ["a", "b", "c", "early", "${one}", "${env:SECRET}", "xa", "xa b/", 'x"', "x${one}", "x${{one}}"]


def record_logins(program: str | None, recorder: Client, case: str, settings: dict, variables: dict) -> None:
    """Kafka gets `settings` as the images write them, which is unchanged into its file. Pillion gets the variables."""
    settings = {"sasl.enabled.mechanisms": "PLAIN", "connection.failed.authentication.delay.ms": "0", **settings}
    if program:
        named = {"KAFKA_" + key.upper().replace("_", "__").replace(".", "_"): value for key, value in settings.items()}
        variables, settings = variables | named, {"kafka.environment": "true", "ui.listen": "none"}
    with (
        tempfile.TemporaryDirectory() as folder,
        patch.dict(os.environ, variables),
        any_broker(program, folder, settings, protocol="SASL_PLAINTEXT") as broker,
    ):
        for user in USERS:
            for password in PASSWORDS:
                with Connection(broker.port) as connection:
                    recorder.record(f"{case}: {user} with {password}", summary(connection.log_in(user, password)))


def play(program: str | None, recorder: Client) -> None:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "jaas.conf")
        path.write_text(JAAS_FILE, encoding="utf-8")
        options = f"-Djava.security.auth.login.config={path} {PROPERTIES}"
        record_logins(program, recorder, "JAAS file", {}, {"JAVA_TOOL_OPTIONS": options})
    settings = {
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": JAAS_LINE,
        "config.providers": "env",
        "config.providers.env.class": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    }
    record_logins(program, recorder, "variables", settings, {"SECRET": "b"})
