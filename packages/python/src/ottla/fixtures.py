"""What pytest finds by itself once the package is installed."""

from __future__ import annotations

from typing import Any, Iterator, Mapping

import pytest

from . import Broker, Files


def pytest_configure(config: pytest.Config) -> None:
    about = "ottla(*, brokers=1, settings={}, apply=[]): the brokers, settings and files of this test's cluster"
    config.addinivalue_line("markers", about)


def _start(common: Mapping[str, object], *, brokers: int = 1, settings: Mapping[str, object] | None = None, apply: Files = ()) -> Broker:
    return Broker({**common, **(settings or {})}, brokers, apply=apply)


@pytest.fixture(scope="session")
def ottla_settings() -> dict[str, object]:
    """Settings of the brokers that tests get. Define it anew in a conftest.py or a test file."""
    return {}


@pytest.fixture(scope="session")
def ottla_apply() -> Files:
    """Files of `ottla apply` for the tests whose marker names none. Define it anew in a conftest.py or a test file."""
    return ()


@pytest.fixture
def ottla(request: pytest.FixtureRequest, ottla_settings: Mapping[str, object], ottla_apply: Files) -> Iterator[Broker]:
    """A broker of this test's own: `ottla.bootstrap` is for clients. `@pytest.mark.ottla(brokers=3)` has more of them."""
    marker = request.node.get_closest_marker("ottla")
    options: dict[str, Any] = {"apply": ottla_apply, **(marker.kwargs if marker else {})}
    with _start(ottla_settings, *(marker.args if marker else ()), **options) as broker:
        yield broker
