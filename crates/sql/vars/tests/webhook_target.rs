//! Checks the addresses that a webhook may not target. The URLs are only parsed, so that a broken check cannot
//! make a test server connect to them.

use ilmenite_vars::WebhookTarget;

#[test]
fn metadata_link_local_and_unspecified_addresses_are_rejected() {
    for host in [
        "169.254.169.254",
        "2852039166",
        "[::ffff:169.254.169.254]",
        "[fe80::1]",
        "[fd00:ec2::254]",
        "0",
    ] {
        let reason = WebhookTarget::parse(&format!("http://{host}/hook")).err();
        assert!(
            reason.is_some_and(|reason| reason.contains("not allowed")),
            "{host}"
        );
    }
    assert!(WebhookTarget::parse("file:///hook").is_err());
    assert!(WebhookTarget::parse("http://127.0.0.1/hook").is_ok());
}
