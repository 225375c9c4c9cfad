"""The program in Spark's image of the test bed, as the counterpart of the scripts in `lifecycle`."""

from lifecycle import FAILS, HELD, Tool

# A busy API server may exceed the defaults of 10 s.
SETTINGS = {
    f"spark.kubernetes.{client}.{limit}Timeout": "60000"
    for client in ["submission", "driver"]
    for limit in ["connection", "request"]
}
PROGRAM = "/opt/tidewater/squares.py"
HELD_PROGRAM = [
    "import os, pyspark, runpy, sys, time",
    "pyspark.SparkContext()",
    "while not os.path.exists('/tmp/go'): time.sleep(0.2)",
    "sys.argv = ['squares', '1000', '2']",
    f"runpy.run_path('{PROGRAM}')",
]


def arguments_for(script):
    if script == HELD:
        # Spark needs a file in the image, and this one runs its arguments.
        return ["local:///usr/lib/python3.11/timeit.py", "-n1", "-r1", *HELD_PROGRAM]
    return [f"local://{PROGRAM}", "nonsense" if script == FAILS else "1000", "2"]


class SparkTool(Tool):
    answer = f"SUM {sum(number * number for number in range(1000))} EXECUTORS 2"
    fault = "invalid literal for int()"
    # The driver and its executors.
    size = 3
