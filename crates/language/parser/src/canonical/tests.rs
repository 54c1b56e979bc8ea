use super::expression_text;
use crate::parse_expression;

/// Pairs of lines: an expression as written, followed by its canonical text.
const FORMS: &str = include_str!("forms.txt");

#[test]
fn canonical_text_matches_mysql_and_round_trips() {
    let lines: Vec<&str> = FORMS.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(lines.len() > 300);
    let mut wrong = String::new();
    for pair in lines.as_chunks::<2>().0 {
        let (written, due) = (pair[0], pair[1].trim_start());
        let text = |text: &str| match parse_expression(text) {
            Ok(tree) => expression_text(&tree),
            Err(error) => error.message,
        };
        let kept = text(written);
        if kept != due {
            wrong += &format!("{written}\n    {kept}\n    {due}\n");
        }
        let again = text(&kept);
        if again != kept {
            wrong += &format!("{kept}\n    is read as {again}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}
