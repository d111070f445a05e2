"""Flask-Session: a visitor's session is the same on each server of an application."""

import flask
from flask_session import Session
from redis import Redis

from tests.compat.applications.trial import Trial

VISITS = 100


def server(url: str) -> flask.Flask:
    """Return an application that counts the visits of each visitor."""
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=Redis.from_url(url))
    Session(app)

    @app.get("/")
    def visit() -> str:
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    return app


def test_each_visit_sees_the_one_before(trial: Trial) -> None:
    servers = [server(url) for url in trial.urls[:2]]
    cookie = ""
    for number in range(VISITS):
        if number == VISITS // 2:
            trial.kill_leader()
        answer = servers[number % 2].test_client(use_cookies=False).get("/", headers={"Cookie": cookie})
        assert answer.text == str(number + 1)
        cookie = answer.headers.get("Set-Cookie", cookie).partition(";")[0]
