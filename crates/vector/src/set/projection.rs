//! The matrix of REDUCE, which turns a vector into a shorter one.

/// Limit for the numbers in a matrix.
const NUMBERS_MAX: usize = 1 << 24;

#[derive(Debug, PartialEq)]
pub struct Projection {
    outputs: usize,
    /// The matrix, with one row for each input. This order lets `apply` use SIMD.
    weights: Vec<f32>,
}

impl Projection {
    /// Returns the matrix that Redis uses: the first rows of a Hadamard matrix. Returns `None` if it is too large.
    pub fn standard(inputs: usize, outputs: usize) -> Option<Projection> {
        let scale = (1.0 / (inputs as f64).sqrt()) as f32;
        Projection::of(
            inputs,
            outputs,
            |input, output| {
                if (input & output).count_ones().is_multiple_of(2) { scale } else { -scale }
            },
        )
    }

    /// Reads the result of [`Projection::to_bytes`]. Returns `None` if the size is wrong.
    pub fn from_bytes(inputs: usize, outputs: usize, bytes: &[u8]) -> Option<Projection> {
        let (numbers, []) = bytes.as_chunks() else { return None };
        inputs.checked_mul(outputs).filter(|count| *count == numbers.len())?;
        Projection::of(inputs, outputs, |input, output| f32::from_le_bytes(numbers[output * inputs + input]))
    }

    fn of(inputs: usize, outputs: usize, weight: impl Fn(usize, usize) -> f32) -> Option<Projection> {
        let count = inputs.checked_mul(outputs).filter(|count| (1..=NUMBERS_MAX).contains(count))?;
        Some(Projection { outputs, weights: (0..count).map(|at| weight(at / outputs, at % outputs)).collect() })
    }

    /// Returns little-endian floats: for each output, the weights of all inputs.
    pub fn to_bytes(&self) -> Vec<u8> {
        let of_output = |output| self.weights[output..].iter().step_by(self.outputs);
        (0..self.outputs).flat_map(of_output).flat_map(|weight| weight.to_le_bytes()).collect()
    }

    pub fn inputs(&self) -> usize {
        self.weights.len() / self.outputs
    }

    pub fn outputs(&self) -> usize {
        self.outputs
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.weights[..])
    }

    pub fn apply(&self, values: &[f32]) -> Vec<f32> {
        assert_eq!(values.len(), self.inputs());
        let mut sums = vec![0.0; self.outputs];
        for (weights, value) in self.weights.chunks_exact(self.outputs).zip(values) {
            sums.iter_mut().zip(weights).for_each(|(sum, weight)| *sum += weight * value);
        }
        sums
    }
}
