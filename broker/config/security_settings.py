"""Settings for encryption, logins, delegation tokens, and the authorizer, which checks what each user may do."""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.config.definition import UpdateMode, boolean, integer, listing, long, setting, string
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import ConfigType


@dataclass(frozen=True, kw_only=True)
class SecuritySettings:
    """Encryption with TLS and logins with SASL.

    Each setting can be given for one listener: `listener.name.<name in lower case>.` in front of its name. The
    mechanism can follow that prefix for `connections.max.reauth.ms`, `sasl.oauthbearer.*` and `sasl.kerberos.*`."""

    security_inter_broker_protocol: str = string(
        "PLAINTEXT",
        "The security protocol between brokers. If set, brokers use the listener with this name. Set either this or "
        "inter.broker.listener.name.",
    )
    sasl_enabled_mechanisms: tuple[str, ...] = listing(
        ("GSSAPI",),
        "The SASL mechanisms that clients can use: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI "
        "(Kerberos).",
        update=UpdateMode.CLUSTER_WIDE,
    )
    sasl_jaas_config: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "Users and passwords as a JAAS string. It needs a prefix with the listener and the mechanism, such as "
        "listener.name.external.plain.sasl.jaas.config. Without it, the value has no effect, as in Kafka.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    sasl_mechanism_inter_broker_protocol: str = string(
        "GSSAPI",
        "The mechanism with which brokers authenticate to each other.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    sasl_mechanism_controller_protocol: str = string(
        "GSSAPI",
        "The mechanism with which nodes authenticate to controllers.",
    )
    sasl_server_max_receive_size: int = integer(
        524288, "The maximum size of a request before the client has authenticated.", unit="bytes", minimum=1
    )
    connection_failed_authentication_delay_ms: int = integer(
        100, "How long the answer to a failed authentication is delayed. It slows down guessing.", minimum=0
    )
    connections_max_reauth_ms: int = long(
        0,
        "The time after which clients must reauthenticate. The broker disconnects a client that does not. "
        "0 means never. Values below 2000 are refused.",
        minimum=0,
    )
    sasl_kerberos_service_name: str | None = string(
        None,
        "The first part of the Kerberos principals of the nodes, for authentication between them. By default it "
        "is that of this node's own principal.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    sasl_kerberos_principal_to_local_rules: tuple[str, ...] = listing(
        ("DEFAULT",),
        "How the name of a Kerberos principal becomes the name of a user, as DEFAULT or RULE:[1:$1@$0](.*)s/@.*//. The "
        "first rule that applies is used.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    sasl_oauthbearer_jwks_endpoint_url: str | None = string(
        None,
        "Where the public keys are that check the tokens of OAUTHBEARER, as https: or file: URL. Tokens without a "
        "valid signature are never accepted.",
    )
    sasl_oauthbearer_jwks_endpoint_refresh_ms: int = long(
        3600000, "How often the keys are fetched again.", minimum=1000
    )
    sasl_oauthbearer_expected_audience: tuple[str, ...] = listing(
        (),
        "The audiences (aud) of which a token must name one. By default, only tokens that name none are accepted, "
        "because the provider also issues tokens for other services.",
    )
    sasl_oauthbearer_allow_unverified_audience: bool = boolean(
        False, "Whether tokens for any audience are accepted if sasl.oauthbearer.expected.audience is not set."
    )
    sasl_oauthbearer_expected_issuer: str | None = string(
        None, "The issuer (iss) that a token must name. A listener with OAUTHBEARER needs this setting."
    )
    sasl_oauthbearer_allow_unverified_issuer: bool = boolean(
        False, "Whether tokens of any issuer are accepted if sasl.oauthbearer.expected.issuer is not set."
    )
    sasl_oauthbearer_sub_claim_name: str = string("sub", "The part of the token that names the user.")
    sasl_oauthbearer_scope_claim_name: str = string("scope", "The part of the token that has its scope.")
    sasl_oauthbearer_clock_skew_seconds: int = integer(
        30, "By how much the clocks of this node and of the identity provider may differ.", minimum=0
    )
    sasl_oauthbearer_token_endpoint_url: str | None = string(
        None,
        "A file with a token that mirrors may send to other clusters, as file: URL. Mirrors cannot name other files. "
        "Other addresses have no effect here.",
    )
    ssl_keystore_location: str | None = string(
        None,
        "The file with this node's key and certificates, in the format PEM, PKCS12 or JKS. The broker notices when the "
        "file changes.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_keystore_password: str | None = setting(
        ConfigType.PASSWORD, None, "The password of the file in ssl.keystore.location.", update=UpdateMode.CLUSTER_WIDE
    )
    ssl_key_password: str | None = setting(
        ConfigType.PASSWORD, None, "The password of the key, if it has its own.", update=UpdateMode.CLUSTER_WIDE
    )
    ssl_keystore_key: str | None = setting(
        ConfigType.PASSWORD, None, "The key as PEM text, in place of a file.", update=UpdateMode.CLUSTER_WIDE
    )
    ssl_keystore_certificate_chain: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "The certificate of the key as PEM text, and those that sign it.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_allow_dn_changes: bool = boolean(
        False, "Whether a new certificate may have another subject than the former one, while the broker runs."
    )
    ssl_allow_san_changes: bool = boolean(
        False, "Whether a new certificate may lack alternative names of the former one, while the broker runs."
    )
    ssl_truststore_location: str | None = string(
        None,
        "The file with the certificate authorities that this node trusts, in the format PEM, PKCS12 or JKS. If not "
        "set, other nodes may have a certificate of the system's authorities. ssl.client.auth needs this setting.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_truststore_password: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "The password of the file in ssl.truststore.location.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_truststore_certificates: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "The trusted certificate authorities as PEM text, in place of a file.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_client_auth: str = string(
        "none",
        "Whether clients need a certificate: required, requested or none. A listener with SASL_SSL only uses the "
        "setting with its own prefix, as in Kafka.",
        choices=("required", "requested", "none"),
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_principal_mapping_rules: str = string(
        "DEFAULT",
        "How the name in a client's certificate becomes the name of a user, such as RULE:^CN=(.*?),.*$/$1/, DEFAULT.",
    )
    ssl_enabled_protocols: tuple[str, ...] = listing(
        ("TLSv1.2", "TLSv1.3"),
        "The versions of TLS. As in Kafka, those before TLSv1.2 are never used, so the list needs a newer one.",
        choices=("TLSv1.3", "TLSv1.2", "TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"),
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_cipher_suites: tuple[str, ...] = listing(
        (),
        "The cipher suites, by Java's or OpenSSL's names. By default those that OpenSSL considers secure. Without a "
        "suite of TLS 1.2, that version is off. TLS 1.3 always has all of its suites. "
        "DEFAULT@SECLEVEL=0 also allows certificates with SHA-1 and short keys.",
        update=UpdateMode.CLUSTER_WIDE,
    )
    ssl_endpoint_identification_algorithm: str = string(
        "https",
        "Whether this node checks the host name in the certificates of other nodes. An empty value disables the check.",
        update=UpdateMode.CLUSTER_WIDE,
    )


TLS_1_3_SUITES = frozenset({"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"})


def suites_by_version(listed: tuple[str, ...]) -> tuple[list[str], list[str]]:
    """The names in ssl.cipher.suites: those for TLS 1.2, and those for TLS 1.3."""
    names = [name for item in listed for name in item.split(":") if name]
    newer = [name for name in names if name.startswith(("TLS_AES_", "TLS_CHACHA20_"))]
    return [name for name in names if name not in newer], newer


STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
# Kafka's authorizers for clusters with ZooKeeper. They have the same rules, so their names mean STANDARD_AUTHORIZER.
OLDER_AUTHORIZERS = ("kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer")


@dataclass(frozen=True, kw_only=True)
class AuthorizationSettings:
    """What users may do. Use the same settings on all nodes."""

    authorizer_class_name: str = string(
        "",
        f"{STANDARD_AUTHORIZER} checks all requests against the ACLs in the cluster metadata. If not set, everybody "
        f"may do everything. The older names {' and '.join(OLDER_AUTHORIZERS)} mean the same authorizer.",
        form=f"{STANDARD_AUTHORIZER}, or empty",
    )
    super_users: str = string(
        "",
        "The principals that may do everything, separated by semicolons: User:admin;User:CN=node1,O=example. The "
        "principals of the nodes themselves must be among them.",
        form="principals such as User:admin, separated by semicolons",
    )
    allow_everyone_if_no_acl_found: bool = boolean(
        False, "Whether everybody may use a resource for which no ACL exists. The first ACL for it ends this."
    )


def check_authorizer(class_name: str) -> None:
    """Raises ConfigError for any authorizer but StandardAuthorizer. Classes are never loaded by their name."""
    if class_name not in ("", STANDARD_AUTHORIZER):
        raise ConfigError(
            f"authorizer.class.name={class_name} is refused: the only authorizer is {STANDARD_AUTHORIZER}",
            key="authorizer.class.name",
        )


def parse_super_users(text: str) -> frozenset[str]:
    """The principals in `super.users`. Raises ConfigError if one of them is not a principal."""
    principals = frozenset(part for item in text.split(";") if (part := item.strip()))
    for principal in principals:
        if not all(principal.partition(":")):
            raise ConfigError(
                f"super.users={text} is not valid: '{principal}' needs a type, as in User:{principal}",
                key="super.users",
            )
    return principals


@dataclass(frozen=True, kw_only=True)
class DelegationTokenSettings:
    """Tokens with which a program can log in as the user who requested them (KIP-48)."""

    delegation_token_secret_key: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "The secret from which the passwords of delegation tokens are derived. It must be the same on all nodes. If "
        "not set, there are no delegation tokens.",
    )
    delegation_token_max_lifetime_ms: int = long(604800000, "How long a delegation token can be renewed.", minimum=1)
    delegation_token_expiry_time_ms: int = long(
        86400000, "How long a delegation token is valid if it is not renewed.", minimum=1
    )
    delegation_token_expiry_check_interval_ms: int = long(
        3600000, "How often expired delegation tokens are removed.", minimum=1
    )
