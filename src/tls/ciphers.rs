//! Chooses versions and cipher suites by `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`, which have the syntax of
//! OpenSSL. As there, an unknown name of a cipher matches nothing.

use rustls::crypto::ring::cipher_suite as suite;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// The words that match each suite of [`tls12_suites`].
const COMMON_WORDS: [&str; 9] = ["DEFAULT", "ALL", "HIGH", "TLSv1.2", "ECDHE", "EECDH", "ECDH", "kECDHE", "kEECDH"];

/// Returns the suites of TLS 1.2, the strongest first, each with its name and the other words that match it.
fn tls12_suites() -> [(SupportedCipherSuite, &'static str); 6] {
    [
        (
            suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            "ECDHE-ECDSA-AES256-GCM-SHA384 ECDSA aECDSA AES AES256 AESGCM",
        ),
        (suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AES256 AESGCM"),
        (suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-ECDSA-CHACHA20-POLY1305 ECDSA aECDSA CHACHA20"),
        (suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20"),
        (
            suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            "ECDHE-ECDSA-AES128-GCM-SHA256 ECDSA aECDSA AES AES128 AESGCM",
        ),
        (suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AES128 AESGCM"),
    ]
}

/// Returns the TLS versions that `tls-protocols` allows. Cairn supports only TLS 1.2 and 1.3.
pub(super) fn versions(list: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions = if list.is_empty() { vec![&TLS13, &TLS12] } else { Vec::new() };
    for name in list.split_whitespace() {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1" | "tlsv1.1" => {}
            "tlsv1.2" => versions.push(&TLS12),
            "tlsv1.3" => versions.push(&TLS13),
            _ => return Err(format!("tls-protocols: {name} is not TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3")),
        }
    }
    if versions.is_empty() { Err("tls-protocols: Cairn needs TLSv1.2 or TLSv1.3".into()) } else { Ok(versions) }
}

/// Returns the suites of `tls-ciphersuites`, in their order.
pub(super) fn for_tls13(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let known = [
        (suite::TLS13_AES_256_GCM_SHA384, "TLS_AES_256_GCM_SHA384"),
        (suite::TLS13_CHACHA20_POLY1305_SHA256, "TLS_CHACHA20_POLY1305_SHA256"),
        (suite::TLS13_AES_128_GCM_SHA256, "TLS_AES_128_GCM_SHA256"),
    ];
    let find = |name: &str| known.iter().find(|(_, known)| *known == name.trim()).map(|(suite, _)| *suite);
    match list.split(':').filter_map(find).collect::<Vec<_>>() {
        _ if list.is_empty() => Ok(known.map(|(suite, _)| suite).to_vec()),
        chosen if chosen.is_empty() => {
            Err(format!("tls-ciphersuites: Cairn needs one of {}", known.map(|(_, name)| name).join(", ")))
        }
        chosen => Ok(chosen),
    }
}

/// Returns the suites of `tls-ciphers`, in their order.
///
/// A rule adds the suites that match it. With `-` it removes them, with `!` it removes them permanently, and with `+` it moves them
/// to the end. A suite matches `A+B` if it matches both words.
pub fn for_tls12(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let known = tls12_suites();
    let (mut chosen, mut banned) = (Vec::new(), [false; 6]);
    let list = if list.is_empty() { "DEFAULT" } else { list };
    for rule in list.replace('@', ":@").split([':', ',', ';', ' ']) {
        let words = rule.strip_prefix(['!', '-', '+']).unwrap_or(rule);
        let matches = |at: &usize| {
            words.split('+').all(|word| COMMON_WORDS.contains(&word) || known[*at].1.split(' ').any(|own| own == word))
        };
        match rule.bytes().next() {
            Some(b'@') if rule == "@STRENGTH" => chosen.sort_by_key(|at: &usize| known[*at].1.contains("AES128")),
            Some(b'@') if ["@SECLEVEL=0", "@SECLEVEL=1", "@SECLEVEL=2"].contains(&rule) => {}
            Some(b'@') => return Err(format!("tls-ciphers: Cairn cannot apply {rule}")),
            Some(b'!') => (0..known.len()).filter(matches).for_each(|at| banned[at] = true),
            Some(b'-') => chosen.retain(|at| !matches(at)),
            Some(b'+') => chosen.sort_by_key(matches),
            _ => chosen.extend((0..known.len()).filter(|at| matches(at) && !chosen.contains(at)).collect::<Vec<_>>()),
        }
    }
    chosen.retain(|at| !banned[*at]);
    if chosen.is_empty() {
        return Err("tls-ciphers: Cairn needs a cipher with ECDHE, and with AES-GCM or CHACHA20".into());
    }
    Ok(chosen.into_iter().map(|at| known[at].0).collect())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::base::random::Rng;

    fn names(list: &str) -> Vec<&'static str> {
        let name =
            |suite| tls12_suites().iter().find(|(known, _)| *known == suite).unwrap().1.split(' ').next().unwrap();
        for_tls12(list).unwrap_or_default().into_iter().map(name).collect()
    }

    #[test]
    fn random_lists_choose_the_same_ciphers_as_openssl() {
        let words = [
            "ALL", "HIGH", "MEDIUM", "ECDHE", "kEECDH", "RSA", "aRSA", "ECDSA", "AES", "AES128", "AES256", "AESGCM",
            "CHACHA20", "SHA256", "aNULL",
        ];
        let (mut rng, known) = (Rng::from_seed(1), names(""));
        let mut pick = |from: &[&'static str]| from[rng.below(from.len() as u64) as usize];
        for _ in 0..40 {
            let mut rule = || match pick(&["word", "word", "pair", "name"]) {
                "word" => format!("{}{}", pick(&["", "", "!", "-"]), pick(&words)),
                "pair" => format!("{}+{}", pick(&words), pick(&words)),
                _ => format!("{}{}", pick(&["", "!", "-"]), pick(&known)),
            };
            let list = format!("AES256:{}:{}:{}", rule(), rule(), rule());
            let output =
                Command::new("openssl").args(["ciphers", &list]).output().expect("openssl is installed").stdout;
            let output = String::from_utf8(output).unwrap();
            let mut expected: Vec<&str> = output.trim().split(':').filter(|name| known.contains(name)).collect();
            let mut found = names(&list);
            expected.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, expected, "{list}");
        }
    }

    #[test]
    fn the_order_of_a_list_counts() {
        let (aes, chacha) = ("ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-CHACHA20-POLY1305");
        assert_eq!(names(&format!("{aes}:{chacha}")), [aes, chacha]);
        assert_eq!(names(&format!("{aes}:{chacha}:+AES")), [chacha, aes]);
        assert_eq!(names(&format!("{aes}:{chacha}@STRENGTH")), [chacha, aes]);
    }

    #[test]
    fn a_setting_that_cannot_apply_is_refused() {
        assert!(for_tls12("AES128-SHA256").is_err() && for_tls12("DEFAULT@SECLEVEL=3").is_err());
        assert!(for_tls13("TLS_AES_128_CCM_SHA256").is_err());
        assert!(versions("TLSv1.1").is_err() && versions("TLSv1.2 SSLv3").is_err());
        assert_eq!(versions("TLSv1.1 TLSv1.2"), Ok(vec![&TLS12]));
    }
}
