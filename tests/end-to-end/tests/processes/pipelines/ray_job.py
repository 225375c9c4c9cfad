"""A job whose first attempt counts until it is preempted, and whose second computes on every node."""

import itertools
import os
import sys
import time

if sys.argv[1:] == ["fail"]:
    print("giving up")
    sys.exit(3)

if os.environ["TIDEWATER_ATTEMPT"].endswith("-1"):
    sys.stdout.buffer.write(b"not UTF-8: \xff\n")
    for tick in itertools.count(1):
        print(f"tick {tick} \N{SNOWMAN}", flush=True)
        time.sleep(0.2)

import ray  # noqa: E402
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy  # noqa: E402


@ray.remote
def squares():
    from uploaded import square

    return sum(square(number) for number in range(int(os.environ["COUNT"])))


ray.init()
places = [NodeAffinitySchedulingStrategy(node["NodeID"], soft=False) for node in ray.nodes()]
print("sums", ray.get([squares.options(scheduling_strategy=place).remote() for place in places]))
