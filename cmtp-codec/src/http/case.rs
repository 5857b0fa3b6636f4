//! The ways in which servers ignore the case of a path (`cmtp-spec/spec/26-http.md`).

/// The conversions that give the folded readings. They agree on ASCII.
pub(super) const FOLDS: [fn(&str) -> String; 3] = [str::to_lowercase, fold_case, fold_each_letter];

/// Returns one form for all spellings of `text` that any server takes as equal but for case.
///
/// ```
/// use cmtp_codec::http::fold_case;
///
/// assert_eq!(fold_case("STRAẞE"), "strasse");
/// assert_eq!(fold_case("admİn"), "admin");
/// ```
pub fn fold_case(text: &str) -> String {
    text.to_lowercase().to_uppercase().replace(COMBINING_DOT, "").to_lowercase()
}

/// Converts as Java, .NET and Go compare: `ı`, `İ` and `ſ` become ASCII, but `ß` stays one letter.
fn fold_each_letter(text: &str) -> String {
    let upper = |letter: char| {
        let mut upper = letter.to_uppercase();
        match (letter, upper.next(), upper.next()) {
            ('İ', ..) => 'I',
            (_, Some(single), None) => single,
            _ => letter,
        }
    };
    text.chars().map(upper).collect::<String>().to_lowercase()
}

/// The lower case of `İ` is `i` and this dot by default, but only `i` in Turkish and in Java's
/// `equalsIgnoreCase`.
const COMBINING_DOT: char = '\u{307}';

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_fold_gives_the_route_that_a_server_finds() {
        // [HTP-17]
        for (server, sent, route) in [
            ("Java", "admİn", "admin"),
            ("Java", "straße/admın", "straße/admin"),
            ("Java", "STRAẞE/ADMİN", "straße/admin"),
            ("Java", "οδοσ/admİn", "οδος/admin"),
            ("Java in a Turkish locale", "admI\u{307}n", "admin"),
            ("Go", "uſers/\u{212a}ey", "users/key"),
            ("Python's casefold", "claẞ", "class"),
            ("JavaScript's toUpperCase", "\u{fb01}les/claß", "files/class"),
            ("JavaScript's toLowerCase", "İ/Kırmızı", "i\u{307}/kırmızı"),
        ] {
            assert!(FOLDS.iter().any(|fold| fold(sent) == route), "{sent} at {server}");
            assert_eq!(fold_case(sent), fold_case(route));
        }
    }

    #[test]
    fn no_fold_joins_letters_that_fold_case_keeps_apart() {
        for letter in ('\0'..='\u{1ffff}').filter(|it| it.is_lowercase() || it.is_uppercase()) {
            let text = letter.to_string();
            for fold in FOLDS {
                assert_eq!(fold_case(&fold(&text)), fold_case(&text), "{letter:?}");
            }
        }
    }
}
