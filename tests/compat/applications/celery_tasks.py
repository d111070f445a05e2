"""Tasks of Celery. Its workers import this module, and so do the tests."""

from celery import Celery

from tests.compat.applications.trial import MASTER, note, url_of_process

app = Celery("applications", broker=url_of_process(), backend=url_of_process())
app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"master_name": MASTER}


@app.task
def double(number: int) -> int:
    note(number)
    return 2 * number


@app.task
def total(numbers: list[int]) -> int:
    note("total")
    return sum(numbers)


@app.task
def write_down(text: str) -> None:
    note(text)
