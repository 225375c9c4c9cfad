"""Runs one Ray node of an attempt: `ray_node.py SOCKETS HEAD ARGUMENTS…` is `ray start ARGUMENTS…` with these changes.

- It waits until the head listens at HEAD (`-` for the head itself). The guard starts all nodes at once, and Ray itself
  would give up while a slow head starts.
- Its sockets are SOCKETS.store and SOCKETS.raylet. Nodes of one session that start on one machine at the same time would
  otherwise choose the same names, and `ray start` has no option for them.
- It has a folder of its own for runtime environments. Nodes of one session would share one, and each would remove the
  wheels and virtual environments that another is installing or using.
- 127.0.0.1 is not replaced. Ray would use an external address instead, and listen on every interface.
- The head starts neither the client server nor the parts of the dashboard that no job needs. These are ten processes with
  a gigabyte of memory, all of which must be ready before the first raylet can start.
"""

import os
import socket
import sys
import time

TIMEOUT_S = float(os.environ.get("TIDEWATER_RAY_START_TIMEOUT", 180))
# The job API, the list of nodes, and the state API that programs may use. UsageStatsHead must stay out: it queries the
# metadata addresses of three clouds even if usage statistics are off.
DASHBOARD = "JobHead,NodeHead,StateHead"


def wait_for(head):
    host, port = head.rsplit(":", 1)
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            socket.create_connection((host, int(port)), timeout=5).close()
            return
        except OSError as error:
            if time.monotonic() > deadline:
                sys.exit(f"the Ray head at {head} did not listen within {TIMEOUT_S:g} s: {error}")
        time.sleep(0.1)


def main():
    sockets, head, arguments = sys.argv[1], sys.argv[2], sys.argv[3:]
    if head != "-":
        wait_for(head)

    from ray._private import services
    from ray._private.parameter import RayParams
    from ray.scripts.scripts import main as ray

    plain_params, plain_start = RayParams.__init__, services.start_ray_process

    def params(self, *args, **kwargs):
        kwargs["plasma_store_socket_name"] = sockets + ".store"
        kwargs["raylet_socket_name"] = sockets + ".raylet"
        kwargs["runtime_env_dir_name"] = "runtime_resources_" + os.path.basename(sockets)
        kwargs["ray_client_server_port"] = None
        plain_params(self, *args, **kwargs)

    def start(command, process_type, *args, **kwargs):
        if process_type == "dashboard":
            command = [*command, "--modules-to-load=" + DASHBOARD]
        return plain_start(command, process_type, *args, **kwargs)

    RayParams.__init__ = params
    services.start_ray_process = start
    services.resolve_ip_for_localhost = lambda host: host
    # Does the same for every process of this node. Ray has this switch for systems that ask the user about each open port.
    # It is only set now, because it would also prevent a second node.
    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"
    sys.argv = ["ray", "start", *arguments]
    ray()


main()
