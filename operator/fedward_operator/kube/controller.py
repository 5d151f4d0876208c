"""Controllers, which reconcile keys from work queues, and the manager that runs them while this replica leads."""

from __future__ import annotations

import asyncio
import gc
import logging
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar

from fedward_operator.kube.client import ApiError, Client, UnavailableError
from fedward_operator.kube.election import LeaderElection
from fedward_operator.kube.informer import Cache, CountRestart, Informer
from fedward_operator.kube.kinds import Kind
from fedward_protocol.backoff import Backoff

K = TypeVar("K", bound=Hashable)

_log = logging.getLogger(__name__)

_BACKOFF = Backoff(first=0.1, cap=60.0)
_TICK_S = 1.0
_HANGING_S = 30.0


class WorkQueue(Generic[K]):
    """A queue without duplicates, as client-go's: a key that is added while it is processed comes back afterwards."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._ready: OrderedDict[K, None] = OrderedDict()
        self._processing: set[K] = set()
        self._added_again: dict[K, float] = {}
        self._timers: dict[K, asyncio.TimerHandle] = {}
        self._added_at: dict[K, float] = {}
        self._filled = asyncio.Event()

    def __len__(self) -> int:
        return len(self._ready)

    @property
    def age_s(self) -> float:
        """Seconds since the oldest key that is not done was added; may be read from another thread."""
        added_at = list(self._added_at.values())
        return self._clock() - min(added_at) if added_at else 0.0

    def add(self, key: K) -> None:
        if (timer := self._timers.pop(key, None)) is not None:
            timer.cancel()
        if key in self._processing:
            self._added_again.setdefault(key, self._clock())
        elif key not in self._ready:
            self._added_at.setdefault(key, self._clock())
            self._ready[key] = None
            self._filled.set()

    def add_after(self, key: K, seconds: float) -> None:
        """Add a key after `seconds`, unless it is already scheduled for an earlier time."""
        loop = asyncio.get_running_loop()
        due = loop.time() + max(seconds, 0.0)
        timer = self._timers.get(key)
        if timer is not None:
            if timer.when() <= due:
                return
            timer.cancel()
        self._timers[key] = loop.call_at(due, self.add, key)

    async def get(self) -> K:
        """Wait for a key; call `done` or `retry` afterwards."""
        while not self._ready:
            self._filled.clear()
            await self._filled.wait()
        key, _ = self._ready.popitem(last=False)
        self._processing.add(key)
        return key

    def done(self, key: K) -> None:
        self._processing.discard(key)
        self._added_at.pop(key, None)
        if (added := self._added_again.pop(key, None)) is not None:
            self._added_at[key] = added
            self.add(key)

    def retry(self, key: K, seconds: float) -> None:
        """Queue a key again after `seconds`, because its reconciliation has failed.

        If the key was added again while it was being processed, it is queued at once.
        """
        self._processing.discard(key)
        if self._added_again.pop(key, None) is None:
            self.add_after(key, seconds)
        else:
            self.add(key)


class Controller(Generic[K]):
    """Reconciles the Kubernetes objects of one kind, with several workers that take their keys from a work queue."""

    def __init__(
        self,
        kind: str,
        count: Callable[[str, str], None],
        *,
        workers: int = 16,
        timed: Callable[[str, float], None] = lambda *_: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Create a controller that calls `count(kind, result)` and `timed(kind, seconds)` after each reconciliation."""
        self.kind, self.queue = kind, WorkQueue[K](clock)
        self._count, self._workers = count, workers
        self._timed = timed
        self._failures: dict[K, int] = {}

    def is_busy(self) -> bool:
        return len(self.queue) > self._workers

    async def run(self, reconcile: Callable[[K], Awaitable[float | None]]) -> None:
        """Reconcile keys for ever; `reconcile` returns the seconds after which to do so again."""
        async with asyncio.TaskGroup() as group:
            for _ in range(self._workers):
                group.create_task(self._work(reconcile))

    async def _work(self, reconcile: Callable[[K], Awaitable[float | None]]) -> None:
        while True:
            key = await self.queue.get()
            started = time.monotonic()
            try:
                again = await reconcile(key)
            except (ApiError, UnavailableError) as error:
                result = "refused" if isinstance(error, ApiError) else "unavailable"
                self.queue.retry(key, self._backoff(key, error))
            except Exception:  # noqa: BLE001 one broken object must not stop the others
                result = "error"
                _log.exception("reconciliation failed", extra={"kind": self.kind, "key": _show(key)})
                self.queue.retry(key, self._backoff(key, None))
            else:
                result = "done"
                self._failures.pop(key, None)
                self.queue.done(key)
                if again is not None:
                    self.queue.add_after(key, again)
            self._count(self.kind, result)
            self._timed(self.kind, time.monotonic() - started)

    def _backoff(self, key: K, error: ApiError | UnavailableError | None) -> float:
        failures = self._failures[key] = self._failures.get(key, 0) + 1
        wait = _BACKOFF.after(failures)
        is_first_conflict = isinstance(error, ApiError) and error.is_conflict and failures == 1
        if error is not None and not is_first_conflict:
            extra = {"kind": self.kind, "key": _show(key), "error": str(error), "retry_s": round(wait, 2)}
            _log.warning("reconciliation failed", extra=extra)
        return wait


def _show(key: Hashable) -> str:
    return "/".join(map(str, key)) if isinstance(key, tuple) else str(key)


class Manager:
    """Runs informers, controllers and background tasks of a process, like controller-runtime's manager.

    Attributes:
        client: connects to the cluster that the operator runs in.
        stopped: set when everything has ended; `failure` says why, unless `stop` was called.
        own_informers: the informers that Kopf feeds, by the plural of their kind.
    """

    def __init__(self, client: Client, election: LeaderElection, restarted: CountRestart = lambda *_: None) -> None:
        self._restarted = restarted
        self.client, self.election, self.stopped = client, election, asyncio.Event()
        self.failure: BaseException | None = None
        self.own_informers: dict[str, Informer] = {}
        self._informers: list[Informer] = []
        self._controllers: list[Controller[Any]] = []
        self._tasks: list[Callable[[], Coroutine[Any, Any, None]]] = [election.hold, self._tick]
        self._running: asyncio.Task[None] | None = None
        self._ticked_at = time.monotonic()

    def watch(
        self,
        kind: Kind,
        cache: Cache[Any],
        *,
        namespace: str | None = None,
        selector: Mapping[str, str] | None = None,
        kopf_watches: bool = False,
        is_optional: bool = False,
    ) -> Informer:
        """Start an informer that keeps `cache` up to date with the objects of a kind, and return it.

        Controllers start only once all caches are filled. With `is_optional`, they also start if the API server refuses
        this watch.
        """
        # Kopf may miss deletions while the API server is away, so its kinds are listed now and then.
        resync_s = 60.0 if kopf_watches else None
        informer = Informer(
            self.client,
            kind,
            cache,
            namespace=namespace,
            selector=selector,
            resync_s=resync_s,
            restarted=self._restarted,
            is_optional=is_optional,
        )
        if kopf_watches:
            self.own_informers[kind.plural] = informer
        self._informers.append(informer)
        self.run(informer.run)
        return informer

    def control(
        self,
        controller: Controller[K],
        reconcile: Callable[[K], Awaitable[float | None]],
        *,
        after: Sequence[asyncio.Event] = (),
    ) -> None:
        """Run a controller in the background, as soon as all caches are filled and all events in `after` are set."""

        async def run() -> None:
            for event in (*(informer.synced for informer in self._informers), *after):
                await event.wait()
            await controller.run(reconcile)

        self._controllers.append(controller)
        self.run(run)

    def run(self, task: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run a background task while this replica leads."""
        self._tasks.append(task)

    async def start(self) -> None:
        """Wait until this replica leads, and start everything."""
        try:
            await self.election.acquire()
        except asyncio.CancelledError:
            self.stopped.set()
            raise
        gc.collect()
        gc.freeze()  # imported modules stay; scanning them again costs CPU
        self._running = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Stop everything, and let another replica lead."""
        if self._running is not None and not self._running.done():
            self._running.cancel()
            await asyncio.gather(self._running, return_exceptions=True)
            await self.election.release()

    async def _run(self) -> None:
        """Run all tasks until one fails; none ends by itself."""
        try:
            async with asyncio.TaskGroup() as group:
                for task in self._tasks:
                    group.create_task(task())
        except ExceptionGroup as failures:
            self.failure = failures.exceptions[0]
        finally:
            self.stopped.set()

    async def _tick(self) -> None:
        while True:
            self._ticked_at = time.monotonic()
            await asyncio.sleep(_TICK_S)

    def unhealthy(self) -> str | None:
        """Return why the process has to be restarted; called from the thread that answers probes."""
        hangs = self.election.is_leader and time.monotonic() - self._ticked_at > _HANGING_S
        return "the event loop hangs" if hangs else None

    def samples(self) -> Iterator[tuple[str, tuple[str, ...], float]]:
        yield "leading", (), self.election.is_leader
        yield "synced", (), bool(self._informers) and all(informer.synced.is_set() for informer in self._informers)
        for controller in self._controllers:
            yield "queue_depth", (controller.kind,), len(controller.queue)
            yield "queue_age_seconds", (controller.kind,), controller.queue.age_s
        for plural in {informer.kind.plural for informer in self._informers}:
            caches = {informer.cache for informer in self._informers if informer.kind.plural == plural}
            yield "objects_cached", (plural,), sum(map(len, caches))
