"""An application for services.sh. It keeps orders in SQLite, and has no file open between requests.

Usage: services_app.py DATABASE PORT. POST /N stores an order, and GET / lists them.
"""

import signal
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer


def query(statement: str, *values: int) -> list[tuple[int]]:
    with closing(sqlite3.connect(sys.argv[1])) as db, db:
        db.execute("pragma journal_mode = wal")
        db.execute("create table if not exists orders (id integer)")
        return db.execute(statement, values).fetchall()


class Orders(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.answer(query("select id from orders"))

    def do_POST(self) -> None:
        self.answer(query("insert into orders values (?)", int(self.path[1:])))

    def answer(self, rows: list[tuple[int]]) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write("".join(f"{row[0]}\n" for row in rows).encode())


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
HTTPServer(("", int(sys.argv[2])), Orders).serve_forever()
