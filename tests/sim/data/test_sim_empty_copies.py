"""An empty volume with a lost volume's name is no copy, for the commands, their dry runs and the doctor."""

from tests.lib.sim_project import open_project

RESTORE = "volume restore shop_data --copy shop_data --node m1 --force"
USE = "volume use shop_data m1"


def test_empty_volume_is_offered_only_once_it_has_data(tmp_path):
    with open_project(tmp_path, workers=1) as project:
        project.up({"db": {"image": "web:1", "volumes": ["data:/data"]}}, volumes={"data": {}})
        project.succeed("volume move shop_data w1")
        project.succeed("volume prune shop_data --force")
        project.storage.storages["w1"].write("shop_data", ["monday"])
        project.sleep(10)
        project.act(project.cluster.isolate, "w1")

        def is_offered(rows):
            project.act(project.storage.storages["m1"].write, "shop_data", rows)
            project.sleep(60)
            advice = project.run("doctor --json").out
            assert USE in advice
            return f"{USE} --allow-empty" not in advice

        assert not is_offered([])
        assert [project.run(line).code for line in (f"{RESTORE} --dry-run", RESTORE, USE)] == [2, 2, 2]
        assert is_offered(["sunday"])
        project.succeed(f"{RESTORE} --dry-run")
        project.succeed(USE)
