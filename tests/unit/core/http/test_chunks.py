"""The decoder of chunked bodies, with h11 as the encoder."""

import h11
import pytest

from swarm_agent.core.http.chunks import ChunkDecoder

CHUNKS = (b"a", b"\r\n", b"0\r\n\r\n", b"x" * 300, b"last\n")


def test_content_is_the_same_wherever_reads_end():
    http = h11.Connection(h11.CLIENT)
    http.send(
        h11.Request(method="POST", target="/", headers=[("Host", "h"), ("Transfer-Encoding", "chunked")])
    )
    body = b"".join(map(http.send, [*(h11.Data(data=one) for one in CHUNKS), h11.EndOfMessage()]))
    for size in range(1, len(body) + 1):
        decoder, content, at = ChunkDecoder(), b"", 0
        while not decoder.has_ended:
            assert at < len(body)
            content += decoder.feed(body[at : at + size])
            at += size
        assert (content, decoder.is_invalid) == (b"".join(CHUNKS), False)


@pytest.mark.parametrize("rest", [b"zz\r\n", b"-1\r\n", b"\r\n", b"1" * 40])
def test_invalid_size_keeps_the_earlier_content(rest):
    decoder = ChunkDecoder()
    assert decoder.feed(b"2\r\nok\r\n" + rest) == b"ok"
    assert (decoder.is_invalid, decoder.has_ended) == (True, False)
