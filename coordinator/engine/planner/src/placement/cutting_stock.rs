//! The value that the rest of a device has for the demand mix, as prices of the cutting-stock
//! problem.
//!
//! Devices are the stock, and shares are the pieces. The linear relaxation (Gilmore and Gomory,
//! 1961) finds how the mix's shares are cut from the fewest devices, and with it a price for each
//! size: what one more piece of it costs in devices. A remainder is worth the best pieces that fit
//! into it. So 190 thousandths into which nothing fits are worth nothing, and half a device is
//! worth half a device if others request halves.
//!
//! All numbers are fixed-point integers. Prices need not be exact: any prices give some order of
//! nodes.

/// The most sizes that are told apart: those that need most GPU. The value of others follows from
/// the prices of these.
pub(crate) const MAX_SIZES: usize = 32;
/// The value of a whole device.
pub(crate) const WHOLE: u32 = 1_000_000;
/// The most rounds of the simplex method; dozens are usual.
const MAX_ROUNDS: usize = 500;
const DEVICE: usize = 1000;
/// One, in fixed point.
const ONE: i128 = 1 << 40;
/// The prices are good enough if no pattern is worth more than a device and this.
const TOLERANCE: i128 = ONE >> 20;

/// The values of remainders from 0 to 1000 thousandths, in millionths of a device.
pub(crate) type RemainderValues = Vec<u32>;

/// Returns the values of remainders for these requests: the size of a piece, from 1 to 1000 and
/// each once, and how many there are.
pub(crate) fn remainder_values(requests: &[(u16, u64)]) -> RemainderValues {
    let valid = requests.iter().filter(|(size, count)| (1..=1000).contains(size) && *count > 0);
    let mut requests: Vec<(usize, u64)> = valid.map(|(size, count)| (usize::from(*size), *count)).collect();
    requests.sort_by_key(|(size, count)| (std::cmp::Reverse(u128::from(*count) * *size as u128), *size));
    requests.truncate(MAX_SIZES);
    requests.sort_unstable();
    if requests.is_empty() {
        return (0..=1000).map(|milli| milli * (WHOLE / 1000)).collect();
    }
    let sizes: Vec<usize> = requests.iter().map(|(size, _)| *size).collect();
    let mut simplex = Simplex::new(&sizes, &requests.iter().map(|(_, count)| *count).collect::<Vec<_>>());
    let mut best = BestFillings::new(&sizes, &simplex.prices());
    for _ in 0..MAX_ROUNDS {
        if best.values[DEVICE] <= ONE + TOLERANCE || !simplex.enter(&best.pattern(&sizes)) {
            break;
        }
        best = BestFillings::new(&sizes, &simplex.prices());
    }
    let whole = best.values[DEVICE].max(1);
    let value = |value: &i128| u32::try_from(value * i128::from(WHOLE) / whole).unwrap_or(WHOLE);
    best.values.iter().map(value).collect()
}

/// The most valuable filling of each remainder.
struct BestFillings {
    values: Vec<i128>,
    /// The last piece of the filling; `None` if the filling is that of a smaller remainder.
    last: Vec<Option<usize>>,
}

impl BestFillings {
    fn new(sizes: &[usize], prices: &[i128]) -> Self {
        let mut best = Self { values: vec![0; DEVICE + 1], last: vec![None; DEVICE + 1] };
        let step = sizes.iter().fold(DEVICE, |a, b| gcd(a, *b));
        for length in 1..=DEVICE {
            (best.values[length], best.last[length]) = (best.values[length - 1], None);
            if !length.is_multiple_of(step) {
                continue;
            }
            for (i, size) in sizes.iter().enumerate().take_while(|(_, size)| **size <= length) {
                let value = best.values[length - size] + prices[i];
                if value > best.values[length] {
                    (best.values[length], best.last[length]) = (value, Some(i));
                }
            }
        }
        best
    }

    /// Returns how often each size is cut from a whole device.
    fn pattern(&self, sizes: &[usize]) -> Vec<i128> {
        let mut pattern = vec![0; sizes.len()];
        let mut length = DEVICE;
        while length > 0 {
            match self.last[length] {
                Some(i) => {
                    pattern[i] += 1;
                    length -= sizes[i];
                }
                None => length -= 1,
            }
        }
        pattern
    }
}

/// The revised simplex method over patterns. It begins with one pattern for each size.
struct Simplex {
    /// The inverse of the matrix of the patterns in use.
    inverse: Vec<Vec<i128>>,
    /// How many devices are cut by each pattern in use.
    used: Vec<i128>,
}

impl Simplex {
    fn new(sizes: &[usize], counts: &[u64]) -> Self {
        let all: u128 = counts.iter().map(|count| u128::from(*count)).sum();
        let mut simplex = Self { inverse: vec![vec![0; sizes.len()]; sizes.len()], used: vec![] };
        for (i, (size, count)) in sizes.iter().zip(counts).enumerate() {
            let cut = (DEVICE / size) as i128;
            simplex.inverse[i][i] = ONE / cut;
            let part = (u128::from(*count) << 40) / all.max(1);
            simplex.used.push(part as i128 / cut);
        }
        simplex
    }

    fn prices(&self) -> Vec<i128> {
        (0..self.used.len()).map(|m| self.inverse.iter().map(|row| row[m]).sum::<i128>().max(0)).collect()
    }

    /// Brings a pattern into use for the first one that it replaces. Returns false if there is
    /// none.
    fn enter(&mut self, pattern: &[i128]) -> bool {
        let rate: Vec<i128> =
            self.inverse.iter().map(|row| row.iter().zip(pattern).map(|(b, a)| b * a).sum()).collect();
        let leaves = (0..rate.len())
            .filter(|i| rate[*i] > TOLERANCE)
            .min_by(|i, j| (self.used[*i] * rate[*j]).cmp(&(self.used[*j] * rate[*i])).then(i.cmp(j)));
        let Some(leaves) = leaves else { return false };
        let amount = (self.used[leaves] * ONE) / rate[leaves];
        let pivot: Vec<i128> = self.inverse[leaves].iter().map(|b| b * ONE / rate[leaves]).collect();
        for i in (0..rate.len()).filter(|i| *i != leaves) {
            self.used[i] = (self.used[i] - amount * rate[i] / ONE).max(0);
            for (b, p) in self.inverse[i].iter_mut().zip(&pivot) {
                *b -= rate[i] * p / ONE;
            }
        }
        (self.used[leaves], self.inverse[leaves]) = (amount, pivot);
        true
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn near(value: u32, expected: u32) -> bool {
        value.abs_diff(expected) < 1_000
    }

    #[test]
    fn remainder_value_reflects_pieces_that_fit() {
        let values = remainder_values(&[(1000, 100), (500, 40), (810, 20)]);
        assert!(near(values[500], WHOLE / 2) && near(values[810], WHOLE), "{} {}", values[500], values[810]);
        assert!(near(values[190], 0) && near(values[499], 0), "nothing fits into them");
        assert!(near(values[999], WHOLE) && values[1000] == WHOLE);
    }

    #[test]
    fn small_pieces_are_cheap_while_remainders_suffice() {
        let few = remainder_values(&[(810, 100), (190, 10)]);
        assert!(near(few[190], 0), "{}", few[190]);
        let many = remainder_values(&[(810, 10), (190, 1000)]);
        assert!(near(many[190], WHOLE / 5), "{}", many[190]);
    }

    #[test]
    fn values_are_monotonic_and_bounded() {
        let mix: Vec<(u16, u64)> = (1..60).map(|i| ((i * 17) % 1000 + 1, u64::from(i) * 37 % 91 + 1)).collect();
        let values = remainder_values(&mix);
        assert!(values.windows(2).all(|w| w[0] <= w[1]) && values[1000] == WHOLE);
    }

    #[test]
    fn remainder_values_are_superadditive() {
        let values = remainder_values(&[(470, 735), (320, 320), (810, 1000), (1000, 4000), (160, 70), (370, 46)]);
        for a in 1..1000 {
            for b in 1..=(1000 - a) {
                assert!(values[a] + values[b] <= values[a + b] + 1, "{a} and {b}");
            }
        }
    }
}
