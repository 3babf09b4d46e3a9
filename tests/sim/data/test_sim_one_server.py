"""Our clients refuse a second database server, and Docker's clients get a task that waits."""

from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

PGDATA = "/var/lib/postgresql/data"
DB = {"image": "postgres:17", "volumes": [f"data:{PGDATA}"]}
MODULE = {
    "image": "postgres:17",
    "resolve_image": "never",
    "mounts": [{"type": "volume", "source": "orders", "target": PGDATA}],
}


def equip(host):
    host.engine.registry["postgres:17"] = Program()


def test_no_client_starts_a_second_server(tmp_path):
    with open_project(tmp_path, 1, equip=equip) as project:
        project.up({"db": DB}, volumes={"data": {"name": "orders"}})
        running = project.list_containers()

        for line in ("scale db=2", "deploy --resolve-image never trial"):
            output = project.run(line)
            assert (output.code, "cannot start" in output.err) == (2, True), output
        for options in ({"name": "copy"}, {"name": "shop_db", "replicas": 2, "exclusive": False}):
            assert "cannot start" in project.apply("swarm_service", **MODULE, **options)["msg"]
        (service,) = project.call("GET", "/services")
        assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}

        spec = service["Spec"] | {"Name": "copy", "Labels": {}}
        (warning,) = project.call("POST", "/services/create", spec)["Warnings"]
        assert warning.startswith("a task will not start")
        project.sleep(30)
        explained = project.run("why copy").out
        assert "would accept it" not in explained
        assert "volume use" not in explained
        assert [
            one.name for host in project.cluster.hosts.values() for one in host.engine.running()
        ] == running
