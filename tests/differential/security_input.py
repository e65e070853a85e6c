"""Invalid and unusual requests to the ACL, SCRAM and quota APIs, and SASL exchanges that go wrong."""

import json
from pathlib import Path

from protocol import Connection, scram_credential
from security import ADMIN, password

from client import summary

ACL = {
    "ResourceType": 2,
    "ResourceName": "v-a",
    "Principal": "User:v",
    "Host": "*",
    "Operation": 3,
    "PermissionType": 3,
}
FILTER = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": "User:f"}
FILTER |= {"HostFilter": None, "Operation": 1, "PermissionType": 1}
# A key set, and tokens that were signed with its keys.
TOKENS = Path(__file__).resolve().parents[2] / "broker/tests/fixtures/tokens.json"
OAUTH_PACKAGE = "org.apache.kafka.common.security.oauthbearer"
OAUTH_PREFIX = "listener.name.sasl_plaintext.oauthbearer.sasl"
OAUTH_SETTINGS = {
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
    f"{OAUTH_PREFIX}.jaas.config": f'{OAUTH_PACKAGE}.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="a";',
    f"{OAUTH_PREFIX}.server.callback.handler.class": f"{OAUTH_PACKAGE}.OAuthBearerValidatorCallbackHandler",
    "sasl.oauthbearer.jwks.endpoint.url": TOKENS.as_uri(),
    "sasl.oauthbearer.expected.issuer": "issuer",
    "sasl.oauthbearer.expected.audience": "kafka",
}


def acl_validation(admin):
    changes = [{}, {"ResourceName": ""}, {"ResourceName": "*", "ResourcePatternType": 4}, {"ResourceName": "a b"}]
    changes += [{"ResourceType": kind} for kind in (0, 1, 4, 6, 7, 99)]
    changes += [{"ResourcePatternType": kind} for kind in (0, 1, 2, 99)]
    changes += [{"Operation": operation} for operation in (0, 1, 12, 13, 14, 15, 99)]
    changes += [{"PermissionType": kind} for kind in (0, 1, 99)]
    changes += [{"Principal": principal} for principal in ("", "v", "User:", "Group:v", ":v")]
    changes += [{"Host": host} for host in ("", "localhost", "127.0.0.0/8", "127.0.0.0/99", "::1")]
    for change in changes:
        admin.ask(f"{change}", "CreateAcls", Creations=[ACL | change])
    admin.ask("twice", "CreateAcls", Creations=[ACL, ACL])
    admin.ask("valid and invalid", "CreateAcls", Creations=[ACL, ACL | {"ResourceName": ""}])
    admin.ask("no entries", "CreateAcls")


def acl_filters(admin):
    patterns = [("f-a", 3), ("f-", 4), ("*", 3), ("f-ab", 3), ("f-a", 4)]
    acls = [ACL | {"Principal": "User:f", "ResourceName": name, "ResourcePatternType": kind} for name, kind in patterns]
    admin.must("CreateAcls", Creations=[*acls, acls[0] | {"ResourceType": 3, "Operation": 2, "Host": "127.0.0.1"}])
    admin.settle()

    def described(response):
        return sorted((r["ResourceType"], r["ResourceName"], r["PatternType"]) for r in response["Resources"])

    def deleted(response):
        return [sorted(acl["ResourceName"] for acl in result["MatchingAcls"]) for result in response["FilterResults"]]

    changes = [
        {"ResourceNameFilter": name, "PatternTypeFilter": kind} for name in ("f-a", "*") for kind in (1, 2, 3, 4)
    ]
    changes += [{}, {"PatternTypeFilter": 2}, {"ResourceNameFilter": ""}, {"HostFilter": "127.0.0.1"}]
    changes += [{"Operation": 2}, {"Operation": 8}, {"PermissionType": 2}, {"PrincipalFilter": "f"}]
    invalid = [{field: 0} for field in ("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType")]
    for change in changes + invalid:
        admin.ask(f"{change}", "DescribeAcls", **FILTER | change, show=described)
    for change in invalid:
        admin.ask(f"{change}", "DeleteAcls", Filters=[FILTER | change], show=deleted)
    overlapping = [FILTER | {"ResourceNameFilter": "f-a", "PatternTypeFilter": 2}, FILTER]
    admin.ask("overlapping filters", "DeleteAcls", Filters=overlapping, show=deleted)
    admin.ask("no match", "DeleteAcls", Filters=[FILTER], show=deleted)


def acl_patterns(admin):
    """Literal and wildcard patterns, hosts, and a deny for every user."""
    names = ["p-literal", "p-literal2", "p-everyone", "p-host", "p-network", "p-denied"]
    admin.create_topics(*names)
    acls = [
        {"ResourceName": "p-literal", "Principal": "User:literal"},
        {"ResourceName": "p-everyone", "Principal": "User:*"},
        {"ResourceName": "p-host", "Principal": "User:literal", "Host": "127.0.0.1"},
        {"ResourceName": "p-network", "Principal": "User:literal", "Host": "127.0.0.0/8"},
        {"ResourceName": "*", "Principal": "User:wildcard", "Operation": 2},
        {"ResourceName": "p-denied", "Principal": "User:*", "Operation": 2, "PermissionType": 2},
    ]
    admin.ask("patterns", "CreateAcls", Creations=[ACL | acl for acl in acls])
    admin.settle()
    for user in ("literal", "wildcard", ADMIN):
        topics = [{"Name": name} for name in names]
        admin.as_user(user).ask("patterns", "Metadata", Topics=topics, IncludeTopicAuthorizedOperations=True)


def scram_validation(admin):
    alter, describe = "AlterUserScramCredentials", "DescribeUserScramCredentials"
    valid, other = scram_credential("s", "password"), scram_credential("s", "password", "SCRAM-SHA-512")
    changes = [{"Name": ""}, {"Mechanism": 0}, {"Mechanism": 9}, {"Salt": b""}, {"SaltedPassword": b""}]
    for change in changes + [{"Iterations": count} for count in (-1, 0, 4095, 16384, 16385)] + [{}]:
        admin.ask(f"{change}", alter, Upsertions=[valid | change])
    admin.ask("same credential twice", alter, Upsertions=[valid, valid])
    admin.ask("both mechanisms", alter, Upsertions=[valid, other])
    admin.ask("delete and upsert", alter, Upsertions=[other], Deletions=[{"Name": "s", "Mechanism": 1}])
    admin.ask("valid and invalid user", alter, Upsertions=[other, valid | {"Name": "t", "Iterations": 1}])
    admin.settle()

    def credentials(response):
        return [sorted(tuple(info.values()) for info in result["CredentialInfos"]) for result in response["Results"]]

    for names in (["s"], ["s", "s"], [""], ["t"]):
        admin.ask(f"{names}", describe, Users=[{"Name": name} for name in names], show=credentials)
    for users in (None, []):
        admin.ask(f"{users}", describe, Users=users, show=lambda r: "s" in [one["User"] for one in r["Results"]])
    for name, mechanism in [("", 1), ("s", 0), ("nobody", 1), ("s", 1)]:
        admin.ask(f"delete {name!r} {mechanism}", alter, Deletions=[{"Name": name, "Mechanism": mechanism}])


def quota_validation(admin):
    def entry(entity, key="producer_byte_rate", value=1e6, remove=False):
        entity = [{"EntityType": kind, "EntityName": name} for kind, name in entity]
        return {"Entity": entity, "Ops": [{"Key": key, "Value": value, "Remove": remove}]}

    user, client = ("user", "q"), ("client-id", "q")
    entities = [[], [("tenant", "q")], [("user", "")], [("user", None)], [user, ("user", "r")], [user, client]]
    cases = [(entity,) for entity in [*entities, [("ip", "127.0.0.2")], [user, ("ip", "127.0.0.2")]]]
    cases += [([user], "producer_byte_rate", value) for value in (0, -1, 1.5, 1e30, float("inf"))]
    keys = ("consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate", "other")
    cases += [([user], key, 10) for key in keys] + [([user], key, 0, True) for key in ("consumer_byte_rate", "other")]
    cases += [([user], "request_percentage", 0.5), ([("ip", "127.0.0.2")], "connection_creation_rate", 10)]
    for case in cases:
        admin.ask(f"{case}", "AlterClientQuotas", Entries=[entry(*case)], ValidateOnly=True)
    twice = entry([user])
    admin.ask("same entity twice", "AlterClientQuotas", Entries=[twice, twice], ValidateOnly=True)
    admin.ask("same key twice", "AlterClientQuotas", Entries=[twice | {"Ops": twice["Ops"] * 2}], ValidateOnly=True)
    stored = [[user], [client], [user, client], [user, ("client-id", None)], [("user", None), client]]
    admin.must("AlterClientQuotas", Entries=[entry(entity) for entity in stored])
    admin.settle()

    def found(response):
        entities = [
            sorted(f"{e['EntityType']}={e['EntityName']}" for e in r["Entity"]) for r in response["Entries"] or []
        ]
        return sorted(entity for entity in entities if "=q" in str(entity))

    filters = [
        [],
        [("user", 0, "q")],
        [("user", 1, None)],
        [("user", 2, None)],
        [("user", 0, "q"), ("client-id", 2, None)],
    ]
    filters += [[("user", 0, None)], [("user", 1, "q")], [("user", 2, "q")], [("user", 9, None)], [("", 2, None)]]
    filters += [[("tenant", 2, None)], [("user", 2, None)] * 2, [("ip", 2, None)], [("ip", 2, None), ("user", 2, None)]]
    for parts in filters:
        components = [dict(zip(("EntityType", "MatchType", "Match"), part)) for part in parts]
        for strict in (False, True):
            admin.ask(
                f"{parts} strict={strict}", "DescribeClientQuotas", Components=components, Strict=strict, show=found
            )


def sasl(admin):
    """Each exchange ends with a ListGroups request, which shows whether the connection is open and authenticated."""
    admin.must("AlterUserScramCredentials", Upsertions=[scram_credential("scram", "right")])
    admin.settle()

    def request(api, version, **fields):
        return lambda connection: connection.call(api, version, **fields)

    def handshake(mechanism, version=1):
        return request("SaslHandshake", version, Mechanism=mechanism)

    def token(text):
        return request("SaslAuthenticate", 2, AuthBytes=text)

    def login(*arguments):
        return lambda connection: connection.log_in(*arguments)

    def bare_token(connection):
        connection.send_frame(right.encode())
        return {"Token": connection.receive_frame()}

    right, versions = f"\0{ADMIN}\0{password(ADMIN)}", request("ApiVersions", 0)
    plain, scram, logged_in = handshake("PLAIN"), handshake("SCRAM-SHA-256"), login(ADMIN, password(ADMIN))
    exchanges = {
        "no login": [],
        "ApiVersions, then login": [versions, logged_in],
        "ApiVersions twice": [versions, versions, logged_in],
        "token before the handshake": [token(right)],
        "handshake only": [plain],
        "handshake twice": [plain, plain],
        "ApiVersions after the handshake": [plain, versions],
        "unknown mechanism": [handshake("NTLM")],
        "mechanism in lower case": [handshake("plain")],
        "handshake v0 with a bare token": [handshake("PLAIN", 0), bare_token],
        "token after login": [logged_in, token(right)],
        "second login": [logged_in, logged_in],
        "second login as another user": [logged_in, login("literal", password("literal"))],
        "second login with another mechanism": [logged_in, scram],
        "PLAIN, wrong password": [login(ADMIN, "wrong")],
        "PLAIN, unknown user": [login("nobody", "wrong")],
        "PLAIN, own authorization id": [plain, token(ADMIN + right)],
        "PLAIN, another authorization id": [plain, token("literal" + right)],
        "SCRAM": [login("scram", "right", "SCRAM-SHA-256")],
        "SCRAM, wrong password": [login("scram", "wrong", "SCRAM-SHA-256")],
        "SCRAM, unknown user": [login("nobody", "wrong", "SCRAM-SHA-256")],
        "SCRAM, mechanism without a credential": [login("scram", "right", "SCRAM-SHA-512")],
        "SCRAM, another authorization id": [scram, token("n,a=admin,n=scram,r=abc")],
        "SCRAM, wrong nonce": [scram, token("n,,n=scram,r=abc"), token("c=biws,r=abc,p=AAAA")],
    }
    exchanges |= {f"PLAIN, token {text!r}": [plain, token(text)] for text in ("", "a", "\0a\0", "\0\0a", right + "\0a")}
    exchanges |= {f"SCRAM, token {text!r}": [scram, token(text)] for text in ("", "n,,", "p=tls-unique,,n=scram,r=a")}
    for name, steps in exchanges.items():
        answers = []
        with Connection(admin.port, seconds=10) as connection:
            try:
                for step in [*steps, request("ListGroups", 5)]:
                    answers.append(summary(step(connection)))
            except OSError as error:
                answers.append("no answer" if isinstance(error, TimeoutError) else "connection closed")
        admin.record(f"SaslHandshake SaslAuthenticate {name}", ", ".join(answers))


def bearer_tokens(admin):
    tokens = json.loads(TOKENS.read_text())
    for name, token in (tokens["accepted"] | tokens["refused"]).items():
        with Connection(admin.port, seconds=10) as connection:
            connection.call("SaslHandshake", 1, Mechanism="OAUTHBEARER")
            response = connection.call("SaslAuthenticate", 2, AuthBytes=f"n,,\x01auth=Bearer {token}\x01\x01")
        is_refused = response["ErrorCode"] or response["AuthBytes"]
        admin.record(f"SaslAuthenticate OAUTHBEARER, {name}", "refused" if is_refused else "accepted")


SCENARIOS = [acl_validation, acl_filters, acl_patterns, scram_validation, quota_validation, sasl, bearer_tokens]
