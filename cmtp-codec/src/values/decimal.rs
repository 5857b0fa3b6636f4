//! Exact decimal numbers.

use std::fmt;
use std::str::FromStr;

use cmtp_spec::limits;

/// A decimal number. It is parsed from a JSON number, and displayed in its canonical form.
///
/// ```
/// use cmtp_codec::values::Decimal;
///
/// let number: Decimal = "1.250e2".parse()?;
/// assert_eq!((number.to_string().as_str(), number.units(2)), ("125", Some(12_500)));
/// # Ok::<(), cmtp_codec::values::BadDecimal>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decimal {
    /// The number times 10^`decimals`. It ends in a zero only if `decimals` is 0.
    pub(crate) digits: i128,
    pub(crate) decimals: u8,
}

impl Decimal {
    /// Returns the number times 10^`decimals`, unless that is no integer or too large.
    pub fn units(self, decimals: u8) -> Option<i128> {
        self.digits.checked_mul(10_i128.checked_pow(decimals.checked_sub(self.decimals)?.into())?)
    }
}

impl FromStr for Decimal {
    type Err = BadDecimal;

    fn from_str(text: &str) -> Result<Self, BadDecimal> {
        let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
        let (sign, unsigned) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (number, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        let is_number = [whole, fraction, exponent.strip_prefix(['+', '-']).unwrap_or(exponent)]
            .into_iter()
            .all(is_digits);
        if !is_number || whole.len() > 1 && whole.starts_with('0') {
            return Err(BadDecimal);
        }
        let all = [whole, fraction].concat();
        let digits = all.trim_end_matches('0');
        let zeros = all.len() - digits.len();
        let digits = digits.trim_start_matches('0');
        if digits.is_empty() {
            return Ok(Self { digits: 0, decimals: 0 });
        }
        let convert = || {
            let power =
                i128::from(exponent.parse::<i64>().ok()?) + zeros as i128 - fraction.len() as i128;
            let decimals = u8::try_from((-power).max(0)).ok()?;
            let length = digits.len() as i128 + power.max(0);
            if u64::from(decimals) > limits::DECIMALS_MAX
                || length > limits::DECIMAL_DIGITS_MAX.into()
            {
                return None;
            }
            let factor = 10_i128.pow(u32::try_from(power.max(0)).ok()?);
            Some(Self { digits: sign * digits.parse::<i128>().ok()? * factor, decimals })
        };
        convert().ok_or(BadDecimal)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = usize::from(self.decimals);
        let digits = format!("{:01$}", self.digits.unsigned_abs(), decimals + 1);
        let (whole, fraction) = digits.split_at(digits.len() - decimals);
        let sign = if self.digits < 0 { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if decimals > 0 { "." } else { "" })
    }
}

/// The error for text that is not a [`Decimal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a number such as 10000 or -12.50, with at most {} digits, {} of them after the point",
    limits::DECIMAL_DIGITS_MAX,
    limits::DECIMALS_MAX
)]
pub struct BadDecimal;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_one_canonical_form() {
        let nines = "9".repeat(36);
        for (text, canonical) in [
            ("-0.0", Some("0")),
            ("1200", Some("1200")),
            ("-0.050", Some("-0.05")),
            ("12e-1", Some("1.2")),
            ("1e-18", Some("0.000000000000000001")),
            (&nines, Some(&nines)),
            ("1e36", None),
            ("1e-19", None),
            ("1e-99999999999999999999", None),
            ("10,000", None),
            (".5", None),
        ] {
            let parsed = text.parse::<Decimal>().ok();
            assert_eq!(parsed.map(|it| it.to_string()).as_deref(), canonical, "{text}");
        }
    }
}
