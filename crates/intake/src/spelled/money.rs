//! Amounts of money: `$1,234.50`, `12,50 €`, and the negative ones of bookkeeping, `(7.75)` and `7.75-`.

use super::numbers;

/// Signs and codes of currencies. One that ends like another comes before it.
const CURRENCIES: [&str; 41] = [
    "US$", "NZ$", "HK$", "MX$", "R$", "C$", "A$", "$", "€", "£", "¥", "￥", "₹", "₩", "₽", "₺", "₪", "₫",
    "₱", "฿", "₴", "zł", "Kč", "kr.", "kr", "USD", "EUR", "GBP", "CHF", "JPY", "CAD", "AUD", "INR", "CNY",
    "SEK", "NOK", "DKK", "PLN", "CZK", "BRL", "MXN",
];
/// No amount has more bytes.
const MOST_BYTES: usize = 64;

/// A number that is written as an amount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Amount {
    /// With its marks as they are written, and a minus if it is negative.
    pub(crate) number: String,
    pub(crate) currency: Option<&'static str>,
    /// Whether parentheses or a minus behind the digits make it negative.
    pub(crate) is_debit: bool,
}

impl Amount {
    /// `None` if the text is no number, or one without a currency and with an ordinary sign.
    pub(crate) fn of(text: &str) -> Option<Self> {
        (text.len() <= MOST_BYTES).then_some(())?;
        let (mut rest, mut currency, mut signs, mut is_debit) = (text.trim(), None, 0, false);
        loop {
            // `3-` is a grade, and `12.-` is twelve francs.
            let is_amount = |digits: &&str| {
                digits.ends_with(|last: char| last.is_ascii_digit())
                    && (currency.is_some() || digits.contains(['.', ',']))
            };
            let in_parentheses = rest.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            if let Some(inner) = in_parentheses.or(rest.strip_suffix('-').filter(is_amount)) {
                (rest, signs, is_debit) = (inner.trim(), signs + 1, true);
            } else if let Some(unsigned) = rest.strip_prefix(['-', '−']) {
                (rest, signs) = (unsigned.trim(), signs + 1);
            } else if let Some((found, inner)) = without_currency(rest).filter(|_| currency.is_none()) {
                (rest, currency) = (inner.trim(), Some(found));
            } else {
                break;
            }
        }
        let number = match (rest, signs) {
            // The accounting format of spreadsheets has a dash for zero.
            ("", 1) if !is_debit => "0".to_owned(),
            _ if rest.contains(['e', 'E', '+']) => return None,
            (_, 0) => rest.to_owned(),
            (_, 1) => format!("-{rest}"),
            _ => return None,
        };
        let is_amount = (currency.is_some() || is_debit) && numbers::Readings::of(&number).is_some();
        is_amount.then_some(Self { number, currency, is_debit })
    }
}

/// Takes a currency from either end. Letters need a space, since `INR001` is a code.
fn without_currency(text: &str) -> Option<(&'static str, &str)> {
    CURRENCIES.into_iter().find_map(|currency| {
        let rest = text.strip_prefix(currency).or_else(|| text.strip_suffix(currency))?;
        let is_word = currency.ends_with(|last: char| last.is_ascii_alphabetic());
        (!is_word || rest.trim().len() < rest.len()).then_some((currency, rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_keep_their_sign_and_their_marks() {
        for (text, number) in [
            ("$1,234.50", "1,234.50"),
            ("-$3", "-3"),
            ("$-3", "-3"),
            ("(7.75)", "-7.75"),
            ("($7.75)", "-7.75"),
            (" $ (7.75)", "-7.75"),
            ("-1.234,50\u{a0}€", "-1.234,50"),
            ("7,75-", "-7,75"),
            ("R$ 5", "5"),
            ("12.50 USD", "12.50"),
            ("$ -", "0"),
            ("- €", "0"),
        ] {
            assert_eq!(Amount::of(text).map(|amount| amount.number).as_deref(), Some(number), "{text}");
        }
        for text in [
            "5", "-5", "-", "$", "($)", "(-5)", "--$5", "$5€", "3-", "CHF 12.-", "12,-", "INR001", "$1e3",
            "$5k", "5%",
        ] {
            assert_eq!(Amount::of(text), None, "{text}");
        }
    }
}
