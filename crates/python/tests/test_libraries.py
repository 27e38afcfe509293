"""Libraries that use redis-py's lock, set up as the manual says. Each runs in its own process."""

import pytest

import servers


@pytest.fixture(scope="module", params=["noeviction", "volatile-lru", "allkeys-lru"])
def url(request):
    with servers.redis("--maxmemory", "64mb", "--maxmemory-policy", request.param) as server:
        yield server.url


def test_django_redis(program, url):
    program(f"""
        import django.conf, quorumlock.compat
        options = {{"REDIS_CLIENT_CLASS": "quorumlock.compat.Redis"}}
        backend = dict(BACKEND="django_redis.cache.RedisCache", LOCATION={url!r}, OPTIONS=options)
        django.conf.settings.configure(CACHES={{"default": backend}})
        from django.core.cache import cache
        with cache.lock(key) as lock:
            assert type(lock) is quorumlock.compat.Lock
            assert 0 < cache.ttl(key) <= 30
            assert not cache.lock(key).acquire(blocking=False)
        with cache.lock(key, timeout=600):
            assert 500 < cache.ttl(key) <= 600
        assert not cache.has_key(key)
    """).finish()


def test_celery_once(program, url):
    program(f"""
        import celery, celery_once.backends.redis, quorumlock.compat, warnings
        warnings.simplefilter("error", ResourceWarning)
        celery_once.backends.redis.Lock = quorumlock.compat.Lock
        app = celery.Celery(broker={url!r})
        app.conf.ONCE = {{"backend": "celery_once.backends.Redis", "settings": {{"url": {url!r}}}}}

        @app.task(base=celery_once.QueueOnce)
        def pay(payment):
            print("paid")

        pay.delay(key)
        try:
            pay.delay(key)
        except celery_once.AlreadyQueued as queued:
            assert 3500 < queued.countdown <= 3600
            print("refused")
        pay.apply([key])  # As the worker would, which deletes the key.
        pay.delay(key)
    """).finish("refused\npaid\n")


def test_celery_redbeat(program, url):
    program(f"""
        import celery, quorumlock.compat, redbeat.schedulers, types
        app = celery.Celery(broker={url!r})
        app.conf.update(redbeat_redis_url={url!r}, redbeat_lock_timeout=1500)
        client = quorumlock.compat.Redis.from_url({url!r}, decode_responses=True)
        app.redbeat_redis = client
        scheduler = redbeat.RedBeatScheduler(app)
        celery.signals.beat_init.send(sender=type("Beat", (), {{"scheduler": scheduler}})())
        assert type(scheduler.lock) is quorumlock.compat.Lock
        client.expire(scheduler.lock_key, 100)
        for _ in range(3):
            scheduler.tick()
        assert 1400 < client.ttl(scheduler.lock_key) <= 1500
        scheduler.close()
        assert not client.exists(scheduler.lock_key)
    """).finish()
