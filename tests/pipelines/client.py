"""A client in a process of its own, so that a case can disturb its job meanwhile."""

import multiprocessing
import os
import tempfile

from server import TIMEOUT, until


class Client:
    """Runs a function, which can replace the process by a program. An exception is a failure."""

    def __init__(self, function, *arguments):
        self.file = tempfile.NamedTemporaryFile()
        # A fork spares each case the import of its tool, which takes many seconds.
        self.process = multiprocessing.get_context("fork").Process(target=self.main, args=(function, arguments))
        self.process.start()

    @classmethod
    def program(cls, *words):
        return cls(os.execvp, words[0], words)

    def main(self, function, arguments):
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for stream in (1, 2):
            os.dup2(self.file.fileno(), stream)
        function(*arguments)

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        self.process.kill()
        self.process.join()
        if error:
            raise AssertionError(f"the end of the client's output:\n{self.output()[-6000:]}") from error

    def output(self):
        with open(self.file.name, errors="replace") as file:
            return file.read()

    def is_running(self):
        return self.process.is_alive()

    def signal(self, number):
        os.kill(self.process.pid, number)

    def exit_code(self):
        self.process.join(TIMEOUT)
        assert not self.is_running(), f"the client has not ended within {TIMEOUT} s"
        return self.process.exitcode

    def until(self, what, look):
        """Polls like `server.until`, but fails as soon as the client has ended."""

        def look_while_running():
            was_running = self.is_running()
            found = look()
            assert found or was_running, f"the client ended with {self.process.exitcode} before {what}"
            return found

        return until(what, look_while_running)

    def until_printed(self, text):
        self.until(f"the text {text!r}", lambda: text in self.output())
