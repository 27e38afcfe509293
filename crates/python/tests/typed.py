"""Checked by mypy in `dev lint`: what a user's type checker infers."""

from typing import assert_type

import quorumlock


async def types(redlock: quorumlock.Redlock, options: quorumlock.LockOptions, flag: bool) -> None:
    with redlock.lock("k", ttl=5, fenced=True) as fenced:
        assert_type(fenced.fence, int)
    async with redlock.lock("k", fenced=True) as fenced:
        assert_type(fenced.fence, int)
    assert_type(redlock.lock("k", fenced=True).acquire().fence, int)
    assert_type(redlock.election("k").campaign("me").acquire().fence, int)
    assert_type(redlock.lock("k").acquire().fence, int | None)
    assert_type(redlock.lock("k", fenced=flag).acquire().fence, int | None)
    assert_type(redlock.lock("k", **options).acquire().fence, int | None)
    with redlock.lock("k", fenced=True, reentrant=True) as nested:
        assert_type(nested.fence, int)
    with redlock.lock(quorumlock.AdvisoryKey(7, 42), fenced=True) as by_number:
        assert_type(by_number.fences[quorumlock.AdvisoryKey(7, 42)], int)
    # A program that locks only names need not allow for advisory keys.
    names: tuple[str | bytes, ...] = fenced.resources
    fences: dict[str | bytes, int] = fenced.fences
    assert_type(fences[names[0]], int)
    any_held: quorumlock.Held = fenced
    any_lock: quorumlock.Lock = redlock.lock("k", fenced=True)
    assert_type((any_held.fence, any_lock.acquire().fence), tuple[int | None, int | None])
