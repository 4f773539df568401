//! Overrides the C library's `pow`, which tokio's scheduler calls. Ottla's own code does not call it.
//!
//! Otherwise Linux maps the math library for this one function, which costs an idle broker half a megabyte of
//! memory and some startup time.

/// # Safety
/// It has the signature and behaviour of the C library's function, and no other symbol has this name.
#[allow(unsafe_code, reason = "overrides a symbol of the C library")]
#[unsafe(no_mangle)]
extern "C" fn pow(base: f64, exponent: f64) -> f64 {
    libm::pow(base, exponent)
}

#[cfg(test)]
mod tests {
    #[test]
    fn pow_matches_the_c_library() {
        for (base, exponent, power) in
            [(0.9_f64, 7.0, 0.478_296_9), (2.0, 0.5, 2_f64.sqrt()), (5.0, 0.0, 1.0)]
        {
            assert!((super::pow(base, exponent) - power).abs() < 1e-15);
            assert!((std::hint::black_box(base).powf(exponent) - power).abs() < 1e-15);
        }
        assert!(super::pow(-1.0, 0.5).is_nan());
    }
}
