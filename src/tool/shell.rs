//! Quotes paths for the command lines that the tool suggests.

use std::path::Path;

pub(super) fn shell_word(path: &Path) -> String {
    // A name that begins with `-` would be read as an option.
    let path = if path.to_string_lossy().starts_with('-') { Path::new(".").join(path) } else { path.to_path_buf() };
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|character| character.is_alphanumeric() || "/._-+,:@".contains(character));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
