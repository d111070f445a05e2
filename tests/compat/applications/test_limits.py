"""limits: a rate limit holds for the clients of all nodes together."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from limits import RateLimitItemPerHour, strategies
from limits.storage import storage_from_string

from tests.compat.applications.trial import Trial

ALLOWED = 300


@pytest.mark.parametrize(
    "strategy",
    [
        strategies.FixedWindowRateLimiter,
        strategies.MovingWindowRateLimiter,
        strategies.SlidingWindowCounterRateLimiter,
    ],
)
def test_no_more_requests_pass_than_are_allowed(trial: Trial, strategy: type[strategies.RateLimiter]) -> None:
    limiters = [strategy(storage_from_string(url)) for url in trial.urls[:2]]
    limit = RateLimitItemPerHour(ALLOWED)

    def request(number: int) -> bool:
        if number == ALLOWED // 2:
            trial.kill_leader()
        return bool(limiters[number % 2].hit(limit, "client"))

    with ThreadPoolExecutor(4) as clients:
        assert sum(clients.map(request, range(2 * ALLOWED))) == ALLOWED
