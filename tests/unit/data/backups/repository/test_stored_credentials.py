import pytest

from swarm_agent.data.backups.repository import stored_credentials as credentials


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


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_secret_with_a_byte_order_mark_opens(encoding):
    assert credentials.parse_password("\ufeffone\r\ntwo\r\n".encode(encoding)) == "one\r\ntwo"
    assert credentials.parse_variables("\ufeffB2_KEY=ä\r\n".encode(encoding)) == {"B2_KEY": "ä"}
