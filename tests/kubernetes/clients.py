"""Clients of the three masters, and what they notice of a disruption."""

import contextlib
import json
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from urllib.parse import quote

# A token above this has jumped to the clock.
JUMPED = 10**15


def master_list(user, password):
    login = f"{user}:{quote(password, safe='')}"
    return ",".join(f"redis://{login}@locks-{number}.locks" for number in range(3))


class Client:
    def __init__(self, host, masters, max_ttl, prefix="locks:", restarts="default"):
        """`host` is the `Runtime` or `Installation` in which the masters' names resolve."""
        self._max_ttl = max_ttl
        settings = {
            "MASTERS": masters,
            "PREFIX": prefix,
            "MAX_TTL": max_ttl,
            "RESTARTS": restarts,
            "TIMEOUT": "3s",
        }
        variables = {f"QUORUMLOCK_{name}": value for name, value in settings.items()}
        self._command = host.client_command(variables)

    def run(self, *arguments):
        return subprocess.run([*self._command, *arguments], capture_output=True, text=True)

    def try_lock(self, name):
        """Makes one attempt, and prints the fencing token if it is granted."""
        return self.run("run", name, "--fenced", "--no-wait", "--", "printenv", "QUORUMLOCK_FENCE")

    def token(self, name):
        """Waits for the lock, and returns its fencing token."""
        done = self.run("run", name, "--fenced", "--wait=2m", "--", "printenv", "QUORUMLOCK_FENCE")
        assert done.returncode == 0, done.stderr
        return int(done.stdout)

    def job(self, name):
        """Tries an at-most-once job, whose period outlasts any test."""
        once = ["--once-per=10000d", "--at-most-once", "--wait=2m"]
        done = self.run("run", name, *once, "--", "echo", "ran")
        if done.returncode == 69 and "quorumlock forget" in done.stderr:
            return "refused"

        assert done.returncode == 0, done.stderr
        return "ran" if done.stdout else "skipped"

    def memberships(self):
        [status] = json.loads(self.run("status", "any", "--json").stdout)["resources"]
        return [master["membership"] for master in status["masters"]]

    @contextlib.contextmanager
    def holding(self, name):
        """Yields a function that ends the work, and says whether the lock was held throughout."""
        arguments = ["run", name, f"--ttl={self._max_ttl}", "--grace=0", "--"]
        command = [*self._command, *arguments, "sh", "-c", "echo held; cat"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}

        with subprocess.Popen(command, text=True, **pipes) as holder:
            assert holder.stdout.readline() == "held\n"

            def finish():
                excludes_others = self.try_lock(name).returncode == 75
                holder.stdin.close()
                return holder.wait() == 0 and excludes_others

            yield finish

    @contextlib.contextmanager
    def requesting(self):
        """Keeps asking for free locks. Yields a list that has all results after the block."""
        results = []
        is_over = threading.Event()

        def request():
            while not is_over.wait(0.4):
                results.append(self.try_lock(uuid.uuid4().hex))

        with ThreadPoolExecutor() as pool:
            requests = pool.submit(request)
            try:
                yield results
            finally:
                is_over.set()
            requests.result()


@dataclass
class Effects:
    """The defaults are those of a disruption that nobody notices."""

    holder_lost_lock: bool = False
    refusals: list = field(default_factory=list)
    tokens: str = "continued"
    finished_job: str = "skipped"
    due_job: str = "ran"


@contextlib.contextmanager
def observe(client):
    """Works through the block, and then fills in the `Effects` that it has yielded."""
    effects = Effects()
    counter, held, finished, due = (uuid.uuid4().hex for _ in range(4))
    first_token = client.token(counter)
    assert client.job(finished) == "ran"

    with client.holding(held) as finish, client.requesting() as requests:
        yield effects
        effects.holder_lost_lock = not finish()
    effects.refusals = [request.stderr for request in requests if request.returncode != 0]

    last_token = client.token(counter)
    tokens = [last_token, *(int(request.stdout) for request in requests if request.stdout)]
    if last_token <= first_token:
        effects.tokens = "repeated"
    elif max(tokens) > JUMPED:
        effects.tokens = "jumped"

    effects.finished_job = client.job(finished)
    effects.due_job = client.job(due)
    print(f"{len(requests)} requests: {effects}")
