//! Leaving default values out of JSON.

/// Whether `value` is its type's default, for `#[serde(skip_serializing_if = "is_default")]`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
