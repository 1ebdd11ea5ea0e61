"""`kv-client user add-app`."""

import pytest
from rig import Cluster, Ended, Rig


@pytest.mark.gate
def test_credentials_are_limited_and_rotated_and_a_mistake_leaves_nothing(rig: Rig) -> None:
    key = rig.keygen()
    cluster = Cluster(rig, 1, key_file=key).up()

    def as_user(name: str, *arguments: str, code: int = 0) -> Ended:
        return rig.run(rig.kv_client, f"--config={name}/client.toml", *arguments, code=code)

    cluster.kv("user", "add-app", "shop", "--prefix=shop/")
    as_user("shop", "put", "shop/a", "early")
    as_user("shop", "put", "other", "early", code=7)
    as_user("shop", "snapshot", "save", "all", code=7)
    for command in ("user add root --no-password", "user grant-role root root", "auth enable"):
        cluster.kv(*command.split())
    cluster.kv("user", "add-app", "viewer", "--prefix=shop/", "--read-only")
    cluster.kv("user", "add-app", "next", "--role=shop")
    for name in ("shop", "next"):
        as_user(name, "put", "shop/a", name)
        as_user(name, "put", "other", name, code=7)
    as_user("viewer", "get", "shop/a").expect(says="next")
    as_user("viewer", "put", "shop/a", "viewer", code=7)

    cluster.kv("user", "add-app", "shop", "--prefix=other/", "--dir=new", code=4, says="the role shop exists")
    cluster.kv("user", "add-app", "next", "--prefix=other/", "--dir=new", code=4)
    cluster.kv("user", "add-app", "third", "--role=missing", "--dir=new", code=3)
    cluster.kv("user", "add-app", "third", "--role=shop", "--dir=next", code=2, says="cannot create next")
    assert not (rig.folder / "new").exists()
    assert cluster.kv("user", "list").stdout.split() == ["next", "root", "shop", "viewer"]
    as_user("next", "get", "shop/a")
