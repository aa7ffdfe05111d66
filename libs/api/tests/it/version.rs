//! Versions in text form and their order.

use stanchion_api::version::Version;

fn v(text: &str) -> Version {
    Version::parse(text).unwrap()
}

#[test]
fn versions_have_two_or_three_numbers() {
    assert_eq!(v("3.6"), v("3.6.9"));
    assert_eq!((v("3.6").to_string(), v("3.6").full()), ("3.6".to_owned(), "3.6.0".to_owned()));
    for bad in ["", "3", "v3.6", "3.x", "3.6.x", "3.6.1.2", "3.", "-3.6", "+3.6", "3.6.", "not_decided"] {
        assert_eq!(Version::parse(bad), None, "{bad}");
    }
}

#[test]
fn the_previous_release_has_the_same_major_version() {
    assert_eq!(v("3.7").one_below(), Some(v("3.6")));
    assert_eq!(v("4.0").one_below(), None);
}
