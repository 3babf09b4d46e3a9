import pytest

from swarm_agent.core.objects import backup_credentials as credentials
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options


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
