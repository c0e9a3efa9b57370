#!/usr/bin/env python3
"""An HTTP service with one SQLite file per tenant, and its naradctl-plane driver. Requires only Python 3.9.

  tenants.py --listen 127.0.0.1:8080 --driver /run/tenants.sock

  curl -d 'buy milk' http://127.0.0.1:8080/tenants/3     adds a note to tenant 3; returns once it is on disk
  curl http://127.0.0.1:8080/tenants/3                   lists its notes

Each tenant is a partition with one database. Use Tenant as a model for your own store: a state, and a lock
that writes and the driver's calls share. docs/drivers.md explains the calls.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import socketserver
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import quote

Message = dict[str, Any]  # a JSON request or response

PATIENCE = 10  # seconds for which a write waits while its tenant is frozen
SCANNED = base64.b64encode(b"scanned").decode()  # the spec of an offer whose database is intact
SCAN_TTL = 600  # seconds for which a scan is trusted
STARTED = f"{os.getpid()}-{time.time_ns()}"


class TryAgain(Exception):
    """The tenant is not served here now. Nothing was written."""


class Tenant:
    def __init__(self, name: str) -> None:
        self.name = name
        self.changed = threading.Condition()  # its lock guards everything below
        self.state = "closed"
        self.directory = ""
        self.db: sqlite3.Connection | None = None  # only while open
        self.sequence = 0  # of the latest call
        self.position = 0
        self.hold_until = 0.0
        self.scanning = False
        self.scanned = (0, 0.0)  # on a source: the database's ctime at its last clean scan, and when that expires
        self.trust_until = 0.0  # on a destination: until when the source's scan stands in for its own

    # Client operations.

    def add(self, text: str) -> int | None:
        with self.changed:
            self.changed.wait_for(lambda: self.state != "frozen", timeout=PATIENCE)
            if self.state != "open" or self.db is None:
                raise TryAgain(f"{self.name} is {self.state} here")
            # While a move copies the database, changes stay in its write-ahead log.
            held = time.monotonic() < self.hold_until
            self.db.execute(f"pragma wal_autocheckpoint = {0 if held else 1000}").fetchall()
            return self.db.execute("insert into notes (text) values (?)", (text,)).lastrowid

    def notes(self) -> list[tuple[int, str]]:
        with self.changed:
            self.changed.wait_for(lambda: self.state != "frozen", timeout=PATIENCE)
            if self.state != "open" or self.db is None:
                raise TryAgain(f"{self.name} is {self.state} here")
            return self.db.execute("select id, text from notes order by id").fetchall()

    # Driver calls. The lock is held, so no write is in progress.

    def open(self, call: Message) -> Message:
        if self.state == "open" and self.directory == call["directory"]:
            return {}
        self.close(call)
        self.directory = call["directory"]
        self.db = self.connect(call.get("fresh", False))
        self.state, self.trust_until = "open", 0.0
        return {}

    def freeze(self, call: Message) -> Message:
        if self.state == "open" and self.db is not None:
            self.position = self.measure(self.db)
            self.release()
        self.state = "frozen"
        return {"position": self.position}

    def close(self, call: Message) -> Message:
        self.release()
        self.state, self.position = "closed", 0
        return {}

    def check(self, call: Message) -> Message:
        self.close(call)
        self.directory = call["directory"]
        self.db = self.connect(fresh=False)
        try:
            # Clients are waiting. The agent has proven by checksums that the copy equals the source, so a scan is
            # needed only if the source has not made one.
            if time.monotonic() >= self.trust_until and (damage := self.damage(self.db)):
                raise ValueError(damage)
            return {"position": self.measure(self.db)}
        finally:
            self.release()

    def files(self, call: Message) -> Message:
        self.hold_until = time.monotonic() + call.get("holdSeconds", 0)
        return {"omitted": ["*-shm"]}

    def offer(self, call: Message) -> Message:
        """Scans the database before the freeze, while clients keep writing."""
        if self.state != "open":
            return {"offer": {}}
        ctime = os.stat(self.path()).st_ctime_ns
        if self.scanned[0] != ctime or time.monotonic() >= self.scanned[1]:
            self.scanning = True
            self.changed.release()
            try:
                with closing(self.reader()) as db:
                    damage = self.damage(db)
            finally:
                self.changed.acquire()
                self.scanning = False
            if damage:
                return {"offer": {"plan": {"blockers": [f"{damage}; restore it from a backup"]}}}
            self.scanned = (ctime, time.monotonic() + SCAN_TTL)
        return {"offer": {"spec": SCANNED}}

    def preflight(self, call: Message) -> Message:
        scanned = call.get("offer", {}).get("spec") == SCANNED
        self.trust_until = time.monotonic() + SCAN_TTL if scanned else 0.0
        return {"plan": {}}

    # SQLite.

    def damage(self, db: sqlite3.Connection) -> str | None:
        """Reads the whole database."""
        try:
            verdict = db.execute("pragma quick_check(1)").fetchall()[0][0]
        except sqlite3.OperationalError:
            raise  # locked or unreadable, which says nothing about the data
        except sqlite3.DatabaseError as e:
            verdict = str(e)
        return None if verdict == "ok" else f"{self.path()} is damaged: {' '.join(verdict.split())}"

    def reader(self) -> sqlite3.Connection:
        return sqlite3.connect(f"file:{quote(self.path())}?mode=ro", uri=True)

    def path(self) -> str:
        return os.path.join(self.directory, "notes.db")

    def connect(self, fresh: bool) -> sqlite3.Connection:
        if not os.path.exists(self.path()) or os.path.getsize(self.path()) == 0:
            if not fresh:
                raise FileNotFoundError(f"{self.path()} is missing or empty: is its disk mounted?")
            os.makedirs(self.directory, exist_ok=True)
        db = sqlite3.connect(self.path(), isolation_level=None, check_same_thread=False)
        try:
            db.execute("pragma journal_mode = wal").fetchall()
        except sqlite3.Error:
            db.close()  # a damaged file must not stay open
            raise
        db.execute("pragma synchronous = full")  # an insert returns when it is on disk
        if fresh:
            db.execute("create table if not exists notes (id integer primary key autoincrement, text)")
        return db

    def measure(self, db: sqlite3.Connection) -> int:
        return int(db.execute("select coalesce(max(id), 0) from notes").fetchone()[0])

    def release(self) -> None:
        """Closes the files without a checkpoint. The last writer to close would run one, which keeps clients waiting
        and forces the database to be copied again. A reader cannot checkpoint."""
        if self.db is None:
            return
        with suppress(sqlite3.Error), closing(self.reader()) as reader:
            reader.execute("select count(*) from sqlite_master").fetchone()
            self.db.close()
        self.db.close()  # also if the files are missing or damaged, so that a backup can replace them
        self.db = None


tenants: dict[str, Tenant] = {}
tenants_lock = threading.Lock()


def tenant(name: str) -> Tenant:
    with tenants_lock:
        return tenants.setdefault(name, Tenant(name))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status: int, value: Message) -> None:
        text = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        if status == 503:
            self.send_header("Retry-After", "1")
        try:
            self.end_headers()
            self.wfile.write(text)
        except ConnectionError:
            self.close_connection = True  # the caller has disconnected

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Clients(Handler):
    def do_POST(self) -> None:
        text = self.body().decode()
        self.serve(lambda t: {"id": t.add(text)})

    def do_GET(self) -> None:
        self.serve(lambda t: {"notes": t.notes()})

    def serve(self, action: Callable[[Tenant], Message]) -> None:
        t = tenants.get(self.path.strip("/"))
        try:
            if t is None:
                raise TryAgain("no such tenant here")
            self.answer(200, action(t))
        except TryAgain as e:
            self.answer(503, {"error": str(e)})


class Driver(Handler):
    """Answers POST /naradstore.v1.StoreService/CALL and /naradstore.v1.OptionalService/CALL."""

    service_address = ""  # where clients connect

    def do_POST(self) -> None:
        call = json.loads(self.body() or b"{}")
        try:
            self.answer(200, self.perform(self.path.rsplit("/", 1)[-1], call))
        except Exception as e:  # report every error, so that the agent retries
            self.answer(500, {"code": "unknown", "message": f"{type(e).__name__}: {e}"})

    def perform(self, name: str, call: Message) -> Message:
        if name == "Describe":
            return {"version": "3", "started": STARTED, "address": self.service_address, "features": ["preflight"]}
        action = {
            "Open": Tenant.open,
            "Freeze": Tenant.freeze,
            "Close": Tenant.close,
            "Check": Tenant.check,
            "Files": Tenant.files,
            "Offer": Tenant.offer,
            "Preflight": Tenant.preflight,
        }[name]
        t = tenant(call["partition"])
        with t.changed:
            t.changed.wait_for(lambda: not t.scanning)  # a scan has the files open
            if name not in ("Files", "Offer", "Preflight"):
                sequence = int(call["sequence"])
                if sequence < t.sequence:
                    raise ValueError(f"call {sequence} is late: {t.sequence} has already run")
                t.sequence = sequence
            try:
                return action(t, call)
            finally:
                t.changed.notify_all()


class TcpServer(socketserver.ThreadingMixIn, socketserver.TCPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 64


class UnixServer(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    daemon_threads = True


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--listen", default="127.0.0.1:8080", metavar="HOST:PORT", help="for clients")
    options.add_argument("--driver", default="/run/tenants.sock", metavar="PATH", help="unix socket for the agent")
    given = options.parse_args()
    host, _, port = given.listen.rpartition(":")
    clients = TcpServer((host, int(port)), Clients)
    Driver.service_address = f"{host}:{clients.server_address[1]}"
    if os.path.exists(given.driver):
        os.unlink(given.driver)
    os.umask(0o077)  # any user who can reach the driver can close tenants
    driver = UnixServer(given.driver, Driver)
    threading.Thread(target=driver.serve_forever, daemon=True).start()
    print(f"clients at http://{Driver.service_address}, driver at unix:{given.driver}", flush=True)
    try:
        clients.serve_forever()
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
