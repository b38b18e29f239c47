"""The applications, each of which can check its own promise. They share no code with Tenure.

Each machine has a writer that stays with it, so an old primary keeps getting writes during and after its failover.
"""
import contextlib
import http.client
import socket
import subprocess
import threading
import time

import psycopg
import pymysql
import redis

from machines import CREDENTIALS, MACHINES, TLS, TOP, Violation, address, get, log, root_of, wait_for

# How long an acknowledged write may take to reach every copy, once the health is OK.
REPLICATED_WITHIN_S = 30


class Load:
    service: str
    # How long the health may disagree with what this application sees.
    settles_within_s = 5

    def __init__(self):
        self.count = 0
        self.last_success = None
        self.longest_gap_s = 0
        self.lock = threading.Lock()

    def health(self):
        return get(f"primary/{self.service}")

    def note_success(self):
        with self.lock:
            now = time.monotonic()
            self.longest_gap_s = max(self.longest_gap_s, now - (self.last_success or now))
            self.last_success = now
            self.count += 1

    def start(self):
        for machine in MACHINES:
            threading.Thread(target=self.write_for_ever, args=[machine], daemon=True).start()


class Database(Load):
    """Stores the time of each write, and deletes what it has checked for five minutes, so that the data stays small."""

    KEPT_NS = 300 * 10**9
    ERRORS = (OSError, redis.RedisError, pymysql.Error, psycopg.Error)

    def __init__(self):
        super().__init__()
        self.acknowledged = set()
        self.forgotten_before = 0

    def write_for_ever(self, machine):
        while True:
            try:
                with self.connect(machine, self.port) as connection:
                    self.write_until_error(connection)
            except self.ERRORS:
                time.sleep(0.1)

    def write_until_error(self, connection):
        deleted_before = 0
        while True:
            number = time.time_ns()
            self.write(connection, number)
            with self.lock:
                self.acknowledged.add(number)
            self.note_success()
            if deleted_before != self.forgotten_before:
                deleted_before = self.forgotten_before
                self.delete_before(connection, deleted_before)
            time.sleep(0.02)

    def missing(self, machine, numbers):
        try:
            with self.connect(machine, self.own_port) as connection:
                return numbers - self.read(connection)
        except self.ERRORS:
            return numbers

    def check(self):
        """Every instance has every acknowledged write."""
        with self.lock:
            numbers = set(self.acknowledged)
        for machine in MACHINES:
            if not wait_for(lambda: not self.missing(machine, numbers), REPLICATED_WITHIN_S):
                raise Violation(f"{self.service} on db-{machine} lacks {len(self.missing(machine, numbers))} acknowledged writes")
        with self.lock:
            self.forgotten_before = max(numbers) - self.KEPT_NS
            self.acknowledged = {it for it in self.acknowledged if it >= self.forgotten_before}


class Redis(Database):
    service, port, own_port = "redis-server", 6380, 6379

    def connect(self, machine, port):
        return redis.Redis(address(machine), port, password="change-me", socket_timeout=2)

    def write(self, connection, number):
        connection.zadd("numbers", {number: 0})

    def delete_before(self, connection, number):
        connection.zremrangebylex("numbers", "-", f"({number}")

    def read(self, connection):
        return set(map(int, connection.zrange("numbers", 0, -1)))


class MariaDb(Database):
    service, port, own_port = "mysql-server", 3306, 3306

    def connect(self, machine, port):
        # Otherwise PyMySQL loads all the system's certificates each time that a replica's writer connects again.
        login = {"user": "app", "password": "change-me", "database": "app", "ssl_disabled": True}
        return pymysql.connect(host=address(machine), port=port, autocommit=True, connect_timeout=2, read_timeout=2, **login)

    def write(self, connection, number):
        connection.query(f"INSERT INTO numbers VALUES ({number})")

    def delete_before(self, connection, number):
        connection.query(f"DELETE FROM numbers WHERE number < {number}")

    def read(self, connection):
        with connection.cursor() as cursor:
            cursor.execute("SELECT * FROM numbers")
            return {row[0] for row in cursor}


class Postgres(Database):
    service, port, own_port = "postgres-server", 5433, 5432

    def connect(self, machine, port):
        login = {"user": "app", "password": "change-me", "dbname": "postgres", "sslmode": "disable"}
        return psycopg.connect(host=address(machine), port=port, autocommit=True, connect_timeout=2, **login)

    def write(self, connection, number):
        connection.execute("INSERT INTO numbers VALUES (%s)", [number])

    def delete_before(self, connection, number):
        connection.execute("DELETE FROM numbers WHERE number < %s", [number])

    def read(self, connection):
        return {row[0] for row in connection.execute("SELECT * FROM numbers")}


class Copies(Load):
    def health(self):
        services = get(f"copies/status?service={self.service}")
        return services and services[0]


class Repository(Copies):
    """Each writer pushes commits to a branch of its own, in one repository."""

    service = "git"
    # A writer pauses for 3 s, and gives a push 10 s.
    settles_within_s = 15

    def __init__(self):
        super().__init__()
        self.acknowledged = {}

    def git(self, directory, *arguments):
        settings = [f"http.sslCert={CREDENTIALS}", "http.sslVerify=false", "user.name=soak", "user.email=soak@example.com"]
        options = [word for setting in settings for word in ("-c", setting)]
        return subprocess.run(["timeout", "10", "git", "-C", directory, *options, *arguments], capture_output=True, text=True)

    def url(self, machine):
        return f"https://{address(machine)}:7441/app.git"

    def write_for_ever(self, machine):
        work, branch = TOP / f"work-{machine}", f"writer-{machine}"
        self.git(TOP, "init", work).check_returncode()
        while True:
            (work / "time").write_text(str(time.time_ns()))
            self.git(work, "add", "time").check_returncode()
            self.git(work, "commit", "-m", "Note the time").check_returncode()
            # A push would bring a lost commit back before the next check, so the loss must be noticed here.
            self.check_branch(work, machine, branch)
            pushed = self.git(work, "push", self.url(machine), f"HEAD:refs/heads/{branch}")
            if pushed.returncode == 0:
                self.acknowledged[branch] = self.git(work, "rev-parse", "HEAD").stdout.strip()
                self.note_success()
            else:
                log(f"the push to db-{machine} has exited with {pushed.returncode}: {pushed.stderr.strip()}")
            time.sleep(3)

    def check_branch(self, work, machine, branch):
        listed = self.git(work, "ls-remote", self.url(machine), branch)
        if listed.returncode != 0 or branch not in self.acknowledged:
            return
        head = listed.stdout.partition("\t")[0]
        if self.git(work, "merge-base", "--is-ancestor", self.acknowledged[branch], head).returncode != 0:
            raise Violation(f"{branch} is at {head!r}, which lacks the acknowledged commit {self.acknowledged[branch]}")

    def has_history(self, machine, commits):
        """Whether the machine's disk has all objects that these commits lead to."""
        for objects in root_of(machine).glob("var/lib/tenure/agent/git/*.git/objects"):
            inside = f"/{objects.parent.relative_to(root_of(machine))}"
            command = ["chroot", root_of(machine), "git", "--git-dir", inside, "rev-list", "--quiet", "--objects", *commits]
            return subprocess.run(command).returncode == 0
        return False

    def check(self):
        """Every storage node has every acknowledged commit."""
        commits = list(self.acknowledged.values())
        for machine in MACHINES:
            if not wait_for(lambda: self.has_history(machine, commits), REPLICATED_WITHIN_S):
                raise Violation(f"db-{machine} lacks objects of the acknowledged commits {commits}")


class Files(Copies):
    """Each writer keeps replacing a file of its own with the present time."""

    service = "files"
    # A writer pauses for 1 s, and gives a request 10 s.
    settles_within_s = 15

    def __init__(self):
        super().__init__()
        self.acknowledged = {}

    def request(self, machine, method, name, body=None):
        """The status and the body of the answer. The status is None if there is no answer."""
        try:
            with contextlib.closing(http.client.HTTPSConnection(address(machine), 7440, timeout=10, context=TLS)) as connection:
                connection.request(method, f"/{name}", body)
                response = connection.getresponse()
                return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return None, b""

    def write_for_ever(self, machine):
        name = f"writer-{machine}"
        while True:
            # The next write would hide a lost one, so the loss must be noticed here.
            status, body = self.request(machine, "GET", name)
            if name in self.acknowledged and (status == 404 or (status == 200 and int(body) < self.acknowledged[name])):
                raise Violation(f"{name} reads as {status} {body!r}, although {self.acknowledged[name]} was acknowledged")
            number = time.time_ns()
            status, _ = self.request(machine, "PUT", name, str(number))
            if status in (200, 201, 204):
                self.acknowledged[name] = number
                self.note_success()
            time.sleep(1)

    def has_copy(self, machine, name, number):
        # A newer copy may replace the file while it is being read.
        with contextlib.suppress(FileNotFoundError):
            copies = root_of(machine).glob(f"var/lib/tenure/agent/files/items/*/{name}/[0-9]*")
            return any(int(copy.read_text()) >= number for copy in copies)
        return False

    def check(self):
        """Every storage node has the acknowledged version of each file, or a later one."""
        for name, number in list(self.acknowledged.items()):
            for machine in MACHINES:
                if not wait_for(lambda: self.has_copy(machine, name, number), REPLICATED_WITHIN_S):
                    raise Violation(f"db-{machine} lacks the acknowledged version {number} of {name}")


class Peers(Load):
    """Asks for the name of a peer through each machine's proxy."""

    service = "web"

    def __init__(self):
        super().__init__()
        self.answered_at = {}

    def health(self):
        status = get("status")
        if not status:
            return None
        severities = {finding["severity"] for finding in status["findings"] if finding["subject"].get("values") == self.service}
        return {"status": next((worst for worst in ("critical", "unknown", "warning") if worst in severities), "ok")}

    def write_for_ever(self, machine):
        while True:
            with contextlib.suppress(OSError), socket.create_connection((address(machine), 8081), timeout=2) as connection:
                if name := connection.recv(100).decode():
                    self.answered_at[name] = time.monotonic()
                    self.note_success()
            time.sleep(0.1)

    def check(self):
        """Every peer gets requests again."""
        since = time.monotonic()
        for machine in MACHINES:
            if not wait_for(lambda: self.answered_at.get(f"db-{machine}", 0) > since, REPLICATED_WITHIN_S):
                raise Violation(f"the peer on db-{machine} gets no requests")


class Program(Load):
    """Receives the signs of life of the program under `tenure run`. All machines have the same clock."""

    service = "cron"

    def __init__(self):
        super().__init__()
        self.runs = {}

    def start(self):
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        with socket.socket(type=socket.SOCK_DGRAM) as listener:
            listener.bind(("10.0.0.100", 9000))
            while True:
                message, (sender, _) = listener.recvfrom(100)
                epoch, now = map(float, message.split())
                with self.lock:
                    first, _ = self.runs.get((epoch, sender), (now, now))
                    self.runs[epoch, sender] = (first, now)
                self.note_success()

    def check(self):
        """Each epoch has run on one machine, and has ended before the next one began."""
        with self.lock:
            runs = sorted(self.runs.items())
        for (earlier, (_, ended)), (later, (began, _)) in zip(runs, runs[1:]):
            if earlier[0] == later[0] or began <= ended:
                raise Violation(f"the program ran as {earlier} until {ended}, and as {later} from {began}")
