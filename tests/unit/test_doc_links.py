from devtools.links import find_broken_links


def test_missing_files_and_anchors_are_found(tmp_path):
    (tmp_path / "b.md").write_text("# The `agent.toml` file\n```\n# comment\n```\n")
    page = tmp_path / "a.md"
    page.write_text("[a](b.md#the-agenttoml-file) [b](b.md#comment) ![c](c.png) `[d](d)` [e](https://e.test)")
    assert list(find_broken_links(page)) == ["b.md#comment", "c.png"]
