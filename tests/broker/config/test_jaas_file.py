import pytest

from millstream.broker.config import ConfigError
from millstream.broker.config.jaas import parse_jaas, parse_jaas_file

FILE = """
// The users of all listeners; "Client" is for ZooKeeper.
KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
        username="admin" /* of this node */
        password="a;b}//c" user_alice="x";
    org.apache.kafka.common.security.scram.ScramLoginModule required;
};
external.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_bob='y'; };
"""


def test_jaas_file_has_the_modules_of_each_section():
    sections = parse_jaas_file(FILE, origin="jaas.conf")
    plain, scram = [parse_jaas("key", text) for text in sections["KafkaServer"]]
    assert plain.login == ("admin", "a;b}//c")
    assert plain.users == {"alice": "x"}
    assert scram.kind == "SCRAM"
    assert [parse_jaas("key", text).users for text in sections["external.KafkaServer"]] == [{"bob": "y"}]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('KafkaServer {\n a required password="secret;\n};', "line 2: a quotation mark or comment does not end"),
        ("KafkaServer {\n a required password=secret\n};", "line 3: a semicolon is missing before }"),
        ("KafkaServer {\n a required password=secret;\n", "line 3: a section does not end with };"),
        ("# users\nKafkaServer { a required; };", "line 2: a comment before this line must begin with //, not #"),
        ("{ a required password=secret; };", "line 1: each section needs a name of its own"),
    ],
)
def test_jaas_file_names_the_line_without_its_text_when_it_is_invalid(text, reason):
    with pytest.raises(ConfigError) as caught:
        parse_jaas_file(text, origin="jaas.conf")
    assert str(caught.value) == f"jaas.conf, {reason}"
