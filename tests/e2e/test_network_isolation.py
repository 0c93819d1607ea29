"""On an isolated network, a task reaches a shared service and no other project, on two real hosts."""

from functools import partial

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

HOSTS = {"shop_web": "h1", "edge_hub": "h3", "blog_web": "h3"}


def test_a_task_reaches_only_the_shared_service(cluster: Cluster) -> None:
    options = {"isolate": "on", "shared": "edge_hub"}
    body = {"Name": "isolated", "Driver": "overlay", "Options": options}
    assert cluster.request("POST", "/networks/create", body)[0] == 201
    try:
        for name, host in HOSTS.items():
            template = {
                "ContainerSpec": {"Image": "busybox", "Init": True, "Args": ["httpd", "-f", "-h", "/www"]},
                "Networks": [{"Target": "isolated"}],
                "Placement": {"Constraints": [f"node.hostname=={host}"]},
            }
            labels = {"com.docker.stack.namespace": name.partition("_")[0]}
            spec = {"Name": name, "Labels": labels, "TaskTemplate": template}
            assert cluster.request("POST", "/services/create", spec)[0] == 201
        shop, hub, blog = (cluster.wait_running(name, 1)[0] for name in HOSTS)
        for source, target in ((shop, "edge_hub"), (hub, "blog_web")):
            wait_until(partial(cluster.fetch, source.node, source.container, target), 20, f"{target} answers")
        assert cluster.fetch(shop.node, shop.container, blog.addr, timeout_s=1) == ""
        (line,) = cluster.get("/pyswarm/networks/refused?network=isolated")["Refusals"]
        assert (line["Source"], line["Target"], line["Port"]) == ("shop_web", "blog_web", 80)
        assert cluster.request("POST", "/pyswarm/networks/isolated/update", {"Isolate": "off"})[0] == 200
        assert cluster.fetch(shop.node, shop.container, blog.addr)
    finally:
        for name in HOSTS:
            cluster.request("DELETE", f"/services/{name}")
        cluster.request("DELETE", "/networks/isolated")
