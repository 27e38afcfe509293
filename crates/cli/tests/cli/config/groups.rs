//! The URL of a Sentinel group or Cluster, as people and other clients write it.

use crate::support::{bare, default_timeouts, output, run, sentinel, words};
use quorumlock::MasterAddress;
use quorumlock::config::MasterList;
use quorumlock_masters::Fleet;

/// The error for a list, which must equal the one for a single address.
#[track_caller]
fn refusal(text: &str) -> String {
    let error = text.parse::<MasterList>().unwrap_err().to_string();
    assert!(!error.contains("s3cret"), "{text}: {error}");
    let single = format!("{:?}", MasterAddress::from(text));
    let cause = error.strip_prefix("master 1: ").unwrap();
    assert!(single.contains(cause), "{text}: {error} / {single}");
    error
}

#[test]
fn sentinel_urls_of_other_clients_are_shown_in_our_form() {
    #[rustfmt::skip]
    let rows = [
        ("sentinel://a:26379;sentinel://b:26380;sentinel://c", "Celery", "redis+sentinel://a:26379,b:26380,c:26379/NAME"),
        ("sentinel://:s3cret@a:1/3; sentinel://:s3cret@[::1]:2/3;", "Celery", "redis+sentinel://:PASSWORD@a:1,[::1]:2/NAME/3"),
        ("sentinel://u:p;s3cret@a:1", "Celery", "redis+sentinel://USER:PASSWORD@a:1/NAME"),
        ("redis-sentinel://s3cret@a:1,b/2#main", "Lettuce", "redis+sentinel://:PASSWORD@a:1,b:26379/main/2"),
        ("redis-sentinel://a:1, b:2#db1@internal", "Lettuce", "redis+sentinel://a:1,b:2/db1@internal"),
        ("rediss-sentinel://u:s3cret@a:1?timeout=5s&sentinelMasterId=main&database=4", "Lettuce", "rediss+sentinel://USER:PASSWORD@a:1/main/4"),
        ("redis:?host[a:26379]&host[b]&redis_sentinel=main", "Symfony", "redis+sentinel://a:26379,b:6379/main"),
        ("rediss:s3cret@?host[a:1]&redis_sentinel=main&dbindex=2", "Symfony", "rediss+sentinel://:PASSWORD@a:1/main/2"),
        ("redis://u:s3cret@/5?host[b:2]&redis_sentinel=main", "Symfony", "redis+sentinel://USER:PASSWORD@b:2/main/5"),
        ("redis:?host[a:1]&auth=s3cret&sentinel_master=main", "Symfony", "redis+sentinel://:PASSWORD@a:1/main"),
        ("localhost,serviceName=main", "StackExchange", "redis+sentinel://localhost:26379/main"),
        ("a:1, b:2,password=s3cret,ssl=True,serviceName=main,defaultDatabase=1", "StackExchange", "rediss+sentinel://:PASSWORD@a:1,b:2/main/1"),
        ("serviceName=main,a:1,user=u,password=p,s3cret,b:2", "StackExchange", "redis+sentinel://USER:PASSWORD@a:1,b:2/main"),
    ];
    for (text, client, ours) in rows {
        let error = refusal(text);
        let advice = format!("write {ours}?replicas=R");
        assert!(
            error.contains(client) && error.contains(&advice),
            "{text}: {error}"
        );
        let advised = format!("{ours}?replicas=2").replace("rediss", "redis");
        assert_eq!(advised.parse::<MasterList>().unwrap().urls(), [advised]);
    }
    let said = output(bare(), ["status", "--masters", rows[3].0]);
    assert!(said.expect(2).err.contains(rows[3].2), "{said:?}");
}

/// The releases ignore the parameter, and lock on the host if it is no Sentinel.
#[test]
fn a_symfony_dsn_that_is_also_our_url_gets_the_advice_as_a_warning() {
    let fleet = Fleet::start(1);
    for name in ["redis_sentinel", "sentinel_master"] {
        let url = format!("{}?{name}=main", fleet[0].url());
        let said = output(
            default_timeouts::on_urls(&[url]),
            run("k --timeout 20s", &["true"]),
        );
        let ours = format!("redis+sentinel://{}/main?replicas=R", fleet[0].address());
        assert!(said.expect(0).err.contains(&ours), "{said:?}");
    }
}

#[test]
fn no_part_of_an_unescaped_password_is_shown_as_a_host_or_name() {
    for text in [
        "sentinel://:p@s3cret/x@a:1",
        "sentinel://:p@x/s3cret@a",
        "sentinel://:p@x#s3cret@a",
        "sentinel://s3cret:12 34@a:1/x@y",
        "redis-sentinel://s3cret#x@a:1#main",
        "redis-sentinel://p#s3cret@a:1",
        "redis-sentinel://s3cret?x@a?sentinelMasterId=main",
        "redis://s3cret/x@a?redis_sentinel=main",
    ] {
        assert!(refusal(text).contains("redis+sentinel://"), "{text}");
    }
    for text in [
        "redis+sentinel://u:12/s3cret@a:1?replicas=2",
        "redis+sentinel://u:12/s3cret@a/main?replicas=2",
    ] {
        let error = text.parse::<MasterList>().unwrap_err().to_string();
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[test]
fn separators_between_the_hosts_of_a_group_do_not_split_it() {
    for url in [
        "redis+cluster://a:1, b:2 ,\tc?replicas=2",
        "redis+sentinel://a:1, b:2/db1@internal?replicas=2",
        "redis+sentinel://u:p@w@a:1,  b:2/db1@internal/3?replicas=2",
    ] {
        let list: MasterList = format!("{url}, {url} redis://z").parse().unwrap();
        assert_eq!(list.urls(), [url, url, "redis://z"]);
        assert_eq!(list.warnings(), [""; 0]);
    }
    for separator in [";", "; ", " ", "\t"] {
        let url = format!("redis+sentinel://a{separator}b/m?replicas=2");
        assert_eq!(url.parse::<MasterList>().unwrap().urls(), [&*url]);
        assert_eq!(MasterAddress::from(url).to_string(), "a:26379/m");
    }
}

#[test]
fn a_group_named_with_an_at_sign_is_found_through_spaced_hosts() {
    let fleet = Fleet::start(1);
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let sentinels = folders.each_ref().map(|folder| {
        let sentinel = sentinel(folder.path()).start().unwrap();
        let port = fleet[0].address().port();
        let monitor = format!("SENTINEL MONITOR db1@internal 127.0.0.1 {port} 1");
        sentinel.command(&words(&monitor)).unwrap();
        sentinel
    });
    let [one, other] = sentinels.each_ref().map(|sentinel| sentinel.address());
    let url = |name| [format!("redis+sentinel://{one}, {other}/{name}?replicas=0")];
    let acquire = words("acquire k -n --ttl 1m --timeout 20s");
    output(default_timeouts::on_urls(&url("db1@internal")), acquire).expect(0);
    let second = run("k -n --timeout 20s", &["true"]);
    output(default_timeouts::on_urls(&url("db1%40internal")), second).expect(75);
}

#[test]
fn a_url_has_at_most_a_thousand_hosts() {
    let hosts = |count: u16, separator: &str| {
        Vec::from_iter((1..=count).map(|port| format!("h:{port}"))).join(separator)
    };
    let cluster = |count| format!("redis+cluster://{}?replicas=2", hosts(count, ","));
    assert!(cluster(1_000).parse::<MasterList>().is_ok());
    assert!(refusal(&cluster(1_001)).contains("at most 1000 hosts"));

    // Each of these is refused in one pass, with a short message.
    let many = hosts(50_000, ",");
    for (text, cause) in [
        (cluster(50_000), "at most 1000 hosts"),
        (format!("redis+sentinel://{many}/m"), "at most 1000 hosts"),
        (format!("redis-sentinel://{many}#m"), "Lettuce"),
        (
            format!("sentinel://{}", hosts(50_000, ";sentinel://")),
            "Celery",
        ),
        (hosts(50_000, "\n"), "at most 64 masters"),
        (many, "at most 64 masters"),
    ] {
        let error = text.parse::<MasterList>().unwrap_err().to_string();
        assert!(error.contains(cause) && error.len() < 500, "{error:.600}");
    }
}
