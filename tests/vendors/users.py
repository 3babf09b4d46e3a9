"""What a user does with each project: store a word, and read all that is stored."""

import json
import time

from devtools.hosts.shell import stretch


def wait_for_value(read, expected, seconds=240):
    deadline = time.monotonic() + stretch(seconds)
    while (actual := read()) != expected and time.monotonic() < deadline:
        time.sleep(2)
    assert actual == expected


class User:
    project = ""
    crashing = ()  # the services whose processes are killed

    def __init__(self, runner, folder):
        self.runner, self.folder = runner, folder

    def set_up(self):
        """Do what follows the first deployment."""

    def expect(self, words, _zone):
        """Return what ``read`` gives once these words are stored."""
        return words


class WordPress(User):
    """A word is a post with an uploaded file, which is in the image's VOLUME."""

    project, crashing = "wordpress", ("db", "wordpress")

    def request(self, path, *options):
        jar = str(self.folder / "cookies")
        return self.runner.request(self.project, 8001, path, "-b", jar, "-c", jar, *options)

    def set_up(self):
        wait_for_value(lambda: "weblog_title" in self.request("/wp-admin/install.php?step=1"), True)
        form = "weblog_title=Blog&user_name=admin&admin_password=x&admin_password2=x&admin_email=a@b.test"
        assert "Success!" in self.request("/wp-admin/install.php?step=2", "-d", form)
        self.request("/wp-login.php", "-d", "log=admin&pwd=x")

    def store(self, word):
        nonce = f"X-WP-Nonce: {self.request('/wp-admin/admin-ajax.php?action=rest-nonce')}"
        file = f"Content-Disposition: attachment; filename={word}.txt"
        upload = ("-H", nonce, "-H", file, "-H", "Content-Type: text/plain", "--data-binary", word)
        assert self.request("/?rest_route=/wp/v2/media", *upload)

    def read(self):
        listed = self.request("/?rest_route=/wp/v2/media&orderby=id&order=asc")
        files = json.loads(listed) if listed.startswith("[") else []
        return [self.request("/" + file["source_url"].split("/", 3)[3]) for file in files]


class Etcd(User):
    project, crashing = "etcd", ("etcd1", "etcd2")
    members = ("etcd1", "etcd2", "etcd3")

    def set_up(self):
        wait_for_value(self.read, self.expect([], ""))

    def store(self, word):
        assert self.runner.execute(self.project, "etcd1", f"etcdctl put word/{word} {word}") == "OK"

    def read(self):
        script = "etcdctl get --prefix word/ --print-value-only --sort-by=CREATE && echo available"
        return [self.runner.execute(self.project, member, script).split() for member in self.members]

    def expect(self, words, _zone):
        return [[*words, "available"]] * len(self.members)


class Sentinel(User):
    """The words are in the image's VOLUME."""

    project, crashing = "sentinel", ("master", "replica")
    find_master = "set -- $(redis-cli -p 26379 sentinel get-master-addr-by-name main)"

    def run(self, script):
        return self.runner.execute(self.project, "sentinel", f"{self.find_master}; {script}")

    def set_up(self):
        for roles in ("slave master", "master slave"):
            wait_for_value(self.read, self.expect([], ""))
            wait_for_value(lambda: self.run("redis-cli -p 26379 sentinel failover main"), "OK")
            script = "echo $(for host in master replica; do redis-cli -h $host role | head -1; done)"
            wait_for_value(lambda script=script: self.run(script), roles)
        wait_for_value(self.read, self.expect([], ""))

    def store(self, word):
        assert self.run(f"redis-cli -h $1 rpush words {word}").isdecimal()

    def read(self):
        """Return the master's role and number of replicas, and each server's words."""
        role = "redis-cli -h $1 info replication | grep -E '^(role|connected_slaves):'"
        words = "for host in master replica; do redis-cli -h $host lrange words 0 -1; done"
        return self.run(f"{role}; {words}").split()

    def expect(self, words, _zone):
        return ["role:master", "connected_slaves:1", *words, *words]


class Nginx(User):
    """nginx resolves the application's name once. The words are in an anonymous volume."""

    project, crashing = "nginx", ("app",)

    def set_up(self):
        wait_for_value(lambda: bool(self.read()), True)

    def store(self, word):
        assert self.runner.request(self.project, 8002, f"/?{word}")

    def read(self):
        return self.runner.request(self.project, 8002, "/").split()

    def expect(self, words, zone):
        return [zone, *words]


USERS = {user.project: user for user in (WordPress, Etcd, Sentinel, Nginx)}
