//! Tests deeply nested and very long programs, on a stack of the size that the server's threads have.

use ilmenite_parser::LexMode;
use ilmenite_program::compile_definition;

/// Returns the number of instructions of a procedure with this body, or the error code.
fn compiled(body: &str) -> Result<usize, u16> {
    let text = format!("CREATE PROCEDURE p(v INT) {body}");
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    let compile = move || {
        let program = compile_definition(&text, LexMode::default());
        program
            .map(|program| program.instructions.len())
            .map_err(|error| error.code)
    };
    thread.spawn(compile).expect("a thread").join().expect("no panic")
}

#[test]
fn nesting_is_bounded_without_overflowing_the_stack() {
    let deepest = format!("SET v = {}", "v + ".repeat(450) + "1");
    for (open, close) in [
        ("BEGIN ", "; END"),
        ("IF v THEN ", "; END IF"),
        ("IF v THEN DO 1; ELSE ", "; END IF"),
        ("CASE v WHEN 1 THEN ", "; END CASE"),
        ("LOOP ", "; END LOOP"),
        ("WHILE v DO ", "; END WHILE"),
        ("REPEAT ", "; UNTIL v END REPEAT"),
        ("BEGIN DECLARE EXIT HANDLER FOR NOT FOUND ", "; END"),
    ] {
        let nested = |depth| compiled(&format!("{}{deepest}{}", open.repeat(depth), close.repeat(depth)));
        assert_eq!(nested(255).map(drop), Ok(()), "{open}");
        assert_eq!(nested(256), Err(1436), "{open}");
        assert_eq!(nested(1000), Err(1436), "{open}");
    }
    let parentheses = format!("IF {}1{} THEN DO 1; END IF", "(".repeat(5000), ")".repeat(5000));
    assert_eq!(compiled(&parentheses), Err(1436));
}

/// If any of these lists took quadratic time, the long tier would take many minutes.
#[test]
fn long_lists_are_compiled() {
    let count = ilmenite_testkit::by_tier(1_000, 30_000);
    let list = |item: &dyn Fn(usize) -> String| (0..count).map(item).collect::<String>();
    for (body, per_item) in [
        (
            format!("BEGIN {} END", list(&|n| format!("DECLARE v{n} INT DEFAULT v;"))),
            1,
        ),
        (
            format!(
                "BEGIN {} END",
                list(&|n| format!("DECLARE c{n} CURSOR FOR SELECT 1;"))
            ),
            2,
        ),
        (
            format!(
                "BEGIN {} END",
                list(&|n| format!("DECLARE EXIT HANDLER FOR 1{n} DO 1;"))
            ),
            2,
        ),
        (
            format!(
                "BEGIN {} END",
                list(&|n| format!("/*!50003 SELECT '{n}' INTO v */;"))
            ),
            1,
        ),
        (
            format!(
                "IF v THEN DO 1; {} END IF",
                list(&|n| format!("ELSEIF v = {n} THEN DO 1;"))
            ),
            3,
        ),
        (format!("SET v = 1 {}", list(&|n| format!(", @a{n} = 'x'"))), 1),
        (format!("a: LOOP {} END LOOP", list(&|_| "LEAVE a;".into())), 1),
    ] {
        let instructions = compiled(&body).expect("a valid procedure");
        assert_eq!(instructions / count, per_item, "{}", &body[..60]);
    }
}

#[test]
fn copies_of_a_large_type_are_bounded() {
    let declare = |count: usize| {
        let names: String = (0..count).map(|n| format!(", v{n}")).collect();
        compiled(&format!(
            "BEGIN DECLARE a{names} ENUM('{}'); END",
            "x".repeat(100_000)
        ))
    };
    assert_eq!(declare(10), Ok(11));
    assert_eq!(declare(1000), Err(1235));
}
