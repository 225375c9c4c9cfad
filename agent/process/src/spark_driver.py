"""Runs spark-submit under the attempt's guard: `spark_driver.py READY EXECUTORS_DIR COUNT COMMAND…`.

It writes to READY how many of COUNT executors have registered with the driver, and exits with spark-submit's exit code. It
only uses the standard library.
"""

import glob
import os
import subprocess
import sys
import time

POLL_S = 0.25
# The message in an executor's log once the driver knows the executor.
REGISTERED = b"Successfully registered with driver"


def write_status(path, text):
    with open(path + ".new", "w") as file:
        file.write(text)
    os.rename(path + ".new", path)


def registered(folder):
    count = 0
    for path in glob.glob(os.path.join(glob.escape(folder), "*", "*", "stderr")):
        with open(path, "rb") as file:
            # The message is near the start, so a long log is not read completely.
            count += REGISTERED in file.read(1 << 20)
    return count


def main():
    ready, folder, wanted, command = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4:]
    submit = subprocess.Popen(command)
    reported = None
    while submit.poll() is None:
        if reported != "running":
            count = registered(folder)
            text = "running" if count >= wanted else f"{count} of {wanted} Spark executors registered"
            if text != reported:
                reported = text
                write_status(ready, text)
        time.sleep(POLL_S)
    code = submit.returncode
    # Like a shell, it returns 128 plus the number of the signal that ended the command.
    sys.exit(code if code >= 0 else 128 - code)


main()
