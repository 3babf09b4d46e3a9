import pytest

from swarm_agent.core.objects import backup_credentials as credentials
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options


def test_variables_are_read_like_an_env_file():
    data = b"# keys\r\nexport AWS_ACCESS_KEY_ID='a b'\r\n\nAWS_SECRET_ACCESS_KEY=x=\"y#\n"
    assert credentials.parse_variables(data) == {"AWS_ACCESS_KEY_ID": "a b", "AWS_SECRET_ACCESS_KEY": 'x="y#'}


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"\nhunter2", "line 2 is not NAME=VALUE"),
        (b"hunter2==", "unsupported variable"),
        (b"RESTIC_PASSWORD_COMMAND=hunter2", "use the backup labels"),
        (b"B2_ACCOUNT_KEY=hunter2\xff", "not UTF-8"),
        (b"B2_ACCOUNT_KEY=hunter2\0", "not UTF-8"),
    ],
)
def test_invalid_variables_are_not_quoted(data, error):
    with pytest.raises(ValueError, match=error) as caught:
        credentials.parse_variables(data)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    ("base", "expected"),
    [
        ("/mnt/backups/", "/mnt/backups/db"),
        ("s3:s3.example.com/bucket", "s3:s3.example.com/bucket/db"),
        ("b2:bucket", "b2:bucket:db"),
        ("b2:bucket:swarm", "b2:bucket:swarm/db"),
        ("sftp:user@host:", "sftp:user@host:db"),
    ],
)
def test_each_volume_has_a_repository(base, expected):
    assert credentials.locate_repository(base, "db") == expected


def test_encoded_and_truncated_secrets_are_redacted():
    variables = {"RESTIC_REST_USERNAME": "me", "RESTIC_REST_PASSWORD": "a/b@c", "AWS_DEFAULT_REGION": "north"}
    environment = credentials.build_environment("rest:https://host/db", "correct horse battery", variables)
    assert environment["RESTIC_REPOSITORY"] == "rest:https://me:a%2Fb%40c@host/db"
    text = "north a/b@c a%2Fb%40c http://user:other@proxy correct horse b"
    assert credentials.redact(text, environment) == "north *** *** http://user:***@proxy ***"


@pytest.mark.parametrize(
    ("label", "value", "error"),
    [
        ("repository", "rest:https://me:hunter2@host/", "must not contain a password"),
        ("repository", "https://me:hunter2@host/", "absolute path"),
        ("repository", "backups", "absolute path"),
        ("keep", "daily=0", "not a retention rule"),
        ("keep", "daily=7,daily=1", "given twice"),
        ("restore-command", "tar -x", "only with consistency dump"),
        ("timeout", "0", "greater than 0"),
    ],
)
def test_invalid_label_is_rejected(label, value, error):
    labels = {"repository": "/backups", "secret": "restic", "consistency": "stop", label: value}
    with pytest.raises(InvalidSpec, match=error) as caught:
        options({f"swarm-agent.volume.backup.{key}": text for key, text in labels.items()})
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("key # of the backups", "key"),
        (" key", "key"),
        (' "a # b"\t# of the backups', "a # b"),
        ("' key '", " key "),
        (" # none", ""),
        ("key\r# of the backups\r", "key"),
        ("#a$b\\n#'", "#a$b\\n#'"),
        ('"a"b"', 'a"b'),
        ('"a', '"a'),
    ],
)
def test_comments_and_spaces_are_not_part_of_a_value(text, value):
    assert credentials.parse_variables(f"B2_ACCOUNT_KEY={text}".encode()) == {"B2_ACCOUNT_KEY": value}


def test_carriage_return_ends_a_line_unless_only_a_password_can_explain_it():
    assert credentials.parse_variables(b"B2_ID=a\rB2_KEY=b\r") == {"B2_ID": "a", "B2_KEY": "b"}
    assert credentials.parse_variables(b"B2_KEY=a\rb") == {"B2_KEY": "a\rb"}
