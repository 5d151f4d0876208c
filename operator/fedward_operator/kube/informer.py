"""Caches of objects, kept current by list and watch.

The asyncio client of `kubernetes` has no informer. Objects stay dictionaries, because decoding one into the client's
classes costs 1 ms.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import Any, Generic, TypeVar

from fedward_operator.kube.client import ApiError, Client, UnavailableError
from fedward_operator.kube.kinds import Kind
from fedward_operator.manifests import Manifest
from fedward_protocol.backoff import Backoff

_log = logging.getLogger(__name__)

Key = tuple[str, str]
"""Namespace (empty for cluster-scoped kinds) and name."""

View = TypeVar("View")


CountRestart = Callable[[str, str], None]
"""Counts failed watches by the plural of their kind and by cause."""

_BACKOFF = Backoff(first=0.25, cap=15.0)
_QUIET_S = 30.0
"""A watch that lasts this long counts as healthy even without events: some kinds get no bookmarks."""


def key_of(item: Manifest) -> Key:
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


class Cache(Generic[View]):
    """The latest version of each object, reduced to a view to save memory."""

    def __init__(
        self,
        view: Callable[[Any], View],
        changed: Callable[[Key, View], None],
        belongs_to: Callable[[View], Hashable] = lambda _: None,
    ) -> None:
        """Create an empty cache.

        `view` gets each object as JSON, and declares its type. `changed` is called for each new, changed or deleted
        object. `belongs_to` returns the owner under which the method `of` finds a view.
        """
        self._view, self._changed, self._belongs_to = view, changed, belongs_to
        self._views: dict[Key, View] = {}
        self._versions: dict[Key, int] = {}
        self._index: dict[Hashable, set[Key]] = {}

    def __len__(self) -> int:
        return len(self._views)

    def __iter__(self) -> Iterator[Key]:
        return iter(tuple(self._views))

    def get(self, key: Key) -> View | None:
        return self._views.get(key)

    def values(self) -> list[View]:
        return list(self._views.values())

    def of(self, owner: Hashable) -> list[View]:
        return [self._views[key] for key in sorted(self._index.get(owner, ()))]

    def versions(self) -> dict[Key, int]:
        """Return the resource version of each cached object.

        Call it before listing the objects, and pass the result to `put` and `keep_only` as `outdated`. The listing then
        replaces these versions even if its numbers are lower, as after a restore of etcd.
        """
        return dict(self._versions)

    def put(self, item: Manifest, outdated: Mapping[Key, int] | None = None) -> None:
        """Store an object, unless the same or a newer resource version of it is cached.

        `outdated` has the resource versions that were cached before the objects were listed anew. Such a version is
        replaced even by a lower one, as is needed after a restore of etcd.
        """
        key, version = key_of(item), int(item["metadata"]["resourceVersion"])
        known = self._versions.get(key, -1)
        if known == version or (known > version and known != (outdated or {}).get(key)):
            return
        try:
            view = self._view(item)
        except Exception as error:  # noqa: BLE001 others write these objects; one must not stop the informer
            _log.warning("ignoring an unreadable object", extra={"key": "/".join(key), "error": repr(error)})
            self.drop(key)
            return
        self._remove(key)
        self._views[key], self._versions[key] = view, version
        if (owner := self._belongs_to(view)) is not None:
            self._index.setdefault(owner, set()).add(key)
        self._changed(key, view)

    def drop(self, key: Key, version: int | None = None) -> None:
        """Remove an object. Pass the `version` of its deletion to keep an older listing from adding it again."""
        view = self._remove(key)
        if version is not None:
            self._versions[key] = version
        if view is not None:
            self._changed(key, view)

    def keep_only(
        self, keys: Iterable[Key], version: int, outdated: Mapping[Key, int] | None = None, namespace: str | None = None
    ) -> None:
        """Remove the objects that are not among the `keys` of a listing, unless they are newer than its `version`.

        The listing of one `namespace` removes no objects of others.
        """
        for key in self._versions.keys() - set(keys):
            if namespace is not None and key[0] != namespace:
                continue
            if self._versions[key] <= version or self._versions[key] == (outdated or {}).get(key):
                self.drop(key)

    def _remove(self, key: Key) -> View | None:
        view = self._views.pop(key, None)
        self._versions.pop(key, None)
        if view is not None and (members := self._index.get(owner := self._belongs_to(view))):
            members.discard(key)
            if not members:
                del self._index[owner]
        return view


class Informer:
    """Keeps a cache of Kubernetes objects current by listing and watching them, in one namespace or in all.

    An informer is optional (`is_optional`) if the operator can work without the permission to list its objects.

    Attributes:
        synced: set once everything has been listed, or once an optional informer has been refused.
        refusal: why the API server forbids an optional informer to list; None while it may.
    """

    def __init__(
        self,
        client: Client,
        kind: Kind,
        cache: Cache[Any],
        *,
        namespace: str | None = None,
        selector: Mapping[str, str] | None = None,
        resync_s: float | None = None,
        restarted: CountRestart = lambda *_: None,
        is_optional: bool = False,
    ) -> None:
        """Create an informer that fills `cache` with the objects of one kind.

        With `resync_s` it only lists them at that interval. This is for kinds whose watch events come from Kopf.
        """
        self.kind, self.cache, self.synced = kind, cache, asyncio.Event()
        self._client, self._namespace, self._selector = client, namespace, selector or {}
        self._resync_s, self._failures = resync_s, 0
        self._restarted, self._is_optional = restarted, is_optional
        self.refusal: str | None = None

    async def run(self) -> None:
        version: str | None = None
        while True:
            try:
                if version is None:
                    version = await self._list()
                if self._resync_s is not None:
                    self._failures, version = 0, None
                    await asyncio.sleep(self._resync_s)
                    continue
                version = await self._watch(version)
            except (ApiError, UnavailableError) as error:
                if self._is_optional and version is None and isinstance(error, ApiError) and error.code == 403:
                    self.refusal = error.message
                    self.synced.set()
                # The cluster may be restored meanwhile. A resumed watch would then repeat the deletions from before
                # that, or wait silently for a version that a new cluster has not reached.
                version = None
                await self._wait(error)

    async def _list(self) -> str:
        keys: set[Key] = set()
        listed, outdated = "", self.cache.versions()
        async for items, version in self._client.pages(self.kind, self._namespace, self._selector):
            listed = version
            for item in items:
                keys.add(key_of(item))
                self.cache.put(item, outdated)
        self.cache.keep_only(keys, int(listed), outdated, self._namespace if self.kind.namespaced else None)
        self.refusal = None
        self.synced.set()
        return listed

    async def _watch(self, version: str) -> str:
        """Apply events until the API server ends the watch, and return the version reached."""
        loop = asyncio.get_running_loop()
        received, began = False, loop.time()
        async for event, item in self._client.watch(self.kind, self._namespace, self._selector, version):
            self._failures, received = 0, True
            version = item["metadata"]["resourceVersion"]
            if event != "BOOKMARK":
                self.update(event, item)
        if loop.time() - began >= _QUIET_S:
            self._failures = 0
        elif not received:
            raise UnavailableError("the watch ended at once, without an event")
        return version

    def update(self, event: str | None, item: Manifest) -> None:
        if event == "DELETED":
            # With `resync_s`, a list may have begun before the deletion.
            self.cache.drop(key_of(item), None if self._resync_s is None else int(item["metadata"]["resourceVersion"]))
        else:
            self.cache.put(item)

    async def _wait(self, error: ApiError | UnavailableError) -> None:
        self._restarted(self.kind.plural, _cause(error))
        self._failures += 1
        if self._failures == 1 or self._failures % 20 == 0:
            extra = {"kind": self.kind.plural, "error": str(error), "failures": self._failures}
            _log.warning("cannot watch", extra=extra)
        await asyncio.sleep(_BACKOFF.after(self._failures))


def _cause(error: ApiError | UnavailableError) -> str:
    if isinstance(error, ApiError):
        return "expired" if error.code == 410 else str(error.code)
    return "unavailable"
