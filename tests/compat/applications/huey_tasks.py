"""The task of Huey. Its consumer imports this module, and so do the tests."""

from huey import RedisHuey

from tests.compat.applications.trial import connect, note, url_of_process

huey = RedisHuey(connection_pool=connect(url_of_process() or "redis://").connection_pool)


@huey.task()
def double(number: int) -> int:
    note(number)
    return 2 * number
