//! Generates the bodies of stored programs. Every loop ends, because it has a counter that nothing else
//! assigns or a cursor.

use super::generator::{Generator, Scope, TABLES};

const CONDITIONS: [&str; 9] = [
    "SQLEXCEPTION",
    "SQLEXCEPTION",
    "SQLWARNING",
    "NOT FOUND",
    "1062",
    "1644",
    "SQLSTATE '45000'",
    "SQLSTATE '23000'",
    "SQLSTATE '22003'",
];

impl Generator {
    /// Returns a labelled block with declarations. It contains compound statements up to `depth` levels deep.
    pub(super) fn block(&mut self, scope: &Scope, depth: usize) -> String {
        let (label, mut scope) = (self.name("block"), scope.clone());
        let mut text = format!("{label}: BEGIN\n");
        if self.rng.percent(70) {
            // The name often hides a variable of an enclosing block.
            let name = *self.rng.pick(&["u", "v", "w"]);
            scope.integers.retain(|known| known != name);
            let (ty, value) = (self.integer_type(), self.value(&scope));
            text += &format!("DECLARE {name} {ty} DEFAULT {value};\n");
            scope.integers.push(name.into());
            scope.variables.push(name.into());
        }
        if self.rng.percent(20) {
            let name = self.name("text");
            text += &format!("DECLARE {name} VARCHAR(14) DEFAULT {};\n", self.string(&scope));
            scope.strings.push(name);
        }
        let (begin, end) = *self
            .rng
            .pick(&[("BEGIN\n", "END;"), ("/*block: BEGIN*/\n", "/*block: END;*/")]);
        text += begin;
        let mut handled = Vec::new();
        while self.rng.percent(45) {
            let condition = *self.rng.pick(&CONDITIONS);
            if !handled.contains(&condition) {
                handled.push(condition);
                text += &self.handler(&scope, condition);
            }
        }
        scope.labels.push(label);
        format!("{text}{}{end} END;\n", self.statements(&scope, depth))
    }

    fn handler(&mut self, scope: &Scope, condition: &str) -> String {
        // The labels of the enclosing blocks are not visible in a handler.
        let scope = Scope {
            labels: Vec::new(),
            loops: Vec::new(),
            in_handler: true,
            ..scope.clone()
        };
        let action = self.rng.pick(&["CONTINUE", "CONTINUE", "EXIT"]);
        // A condition that the body raises goes to the body's own handlers, or to those of an outer block.
        let body = match self.rng.percent(15) {
            true => self.block(&scope, 0),
            false => self.statements(&scope, 0),
        };
        format!(
            "DECLARE {action} HANDLER FOR {condition} BEGIN\n\
             GET STACKED DIAGNOSTICS CONDITION 1 @errno = MYSQL_ERRNO, @state = RETURNED_SQLSTATE;\n\
             {};\n{body}END;\n",
            self.trace(&scope)
        )
    }

    fn statements(&mut self, scope: &Scope, depth: usize) -> String {
        let mut text = String::new();
        for _ in 0..self.rng.between(1, 3) {
            text += &match depth > 0 && self.rng.percent(40) {
                true => self.compound_statement(scope, depth - 1),
                false => format!("{};\n", self.simple_statement(scope)),
            };
        }
        text
    }

    fn compound_statement(&mut self, scope: &Scope, depth: usize) -> String {
        match self.rng.below(8) {
            0 | 1 => self.block(scope, depth),
            2 | 3 => {
                let (first, second) = (self.value_or_subquery(scope), self.condition(scope));
                let [a, b, c] = [(); 3].map(|()| self.statements(scope, depth));
                format!("IF {first} > 3 THEN\n{a}ELSEIF {second} THEN\n{b}ELSE\n{c}END IF;\n")
            }
            4 => {
                let value = self.value(scope);
                let [a, b] = [(); 2].map(|()| self.statements(scope, depth));
                let otherwise = if self.rng.percent(70) { "ELSE DO 0;\n" } else { "" };
                format!("CASE ({value}) % 3\nWHEN 0 THEN\n{a}WHEN 1 THEN\n{b}{otherwise}END CASE;\n")
            }
            5 | 6 => self.counted_loop(scope, depth),
            _ => self.cursor_loop(scope, depth),
        }
    }

    /// Returns the label and the body of a loop in which `variable` can be read.
    fn loop_body(&mut self, scope: &Scope, variable: &str, depth: usize) -> (String, String) {
        let (label, mut scope) = (self.name("loop"), scope.clone());
        scope.integers.push(variable.into());
        scope.labels.push(label.clone());
        scope.loops.push(label.clone());
        (label, self.statements(&scope, depth))
    }

    fn counted_loop(&mut self, scope: &Scope, depth: usize) -> String {
        let (i, rounds) = (self.name("i"), self.rng.between(1, 2));
        let (label, body) = self.loop_body(scope, &i, depth);
        let (start, end) = match self.rng.below(3) {
            0 => (format!("WHILE {i} < 2 DO"), "END WHILE".to_owned()),
            1 => ("REPEAT".to_owned(), format!("UNTIL {i} >= 2 END REPEAT")),
            _ => ("LOOP".to_owned(), "END LOOP".to_owned()),
        };
        format!(
            "BEGIN DECLARE {i} INT DEFAULT 0; {label}: {start} SET {i} = {i} + 1; \
             IF {i} > {rounds} THEN LEAVE {label}; END IF;\n{body}{end}; END;\n"
        )
    }

    fn cursor_loop(&mut self, scope: &Scope, depth: usize) -> String {
        let (cursor, item) = (self.name("c"), self.name("item"));
        let (table, bound) = (self.rng.below(TABLES), self.integer(scope, 0));
        let (label, body) = self.loop_body(scope, &item, depth);
        format!(
            "BEGIN DECLARE {item} BIGINT; DECLARE done INT DEFAULT 0; \
             DECLARE {cursor} CURSOR FOR SELECT a FROM t{table} WHERE id >= {bound} ORDER BY id LIMIT 2; \
             DECLARE CONTINUE HANDLER FOR NOT FOUND SET done = 1; OPEN {cursor}; \
             {label}: LOOP FETCH {cursor} INTO {item}; IF done THEN LEAVE {label}; END IF;\n\
             {body}END LOOP; CLOSE {cursor}; END;\n"
        )
    }

    fn simple_statement(&mut self, scope: &Scope) -> String {
        let variable = match scope.variables.is_empty() {
            true => "@x".to_owned(),
            false => self.rng.pick(&scope.variables).clone(),
        };
        match self.rng.below(100) {
            0..20 if !scope.fields.is_empty() => {
                let field = self.rng.pick(&scope.fields);
                format!("SET {field} = {}", self.value_or_subquery(scope))
            }
            0..10 if scope.is_top_level => self.query(scope),
            10..12 if scope.is_top_level => {
                let sql = self
                    .dml(&Scope {
                        level: scope.level,
                        is_top_level: true,
                        ..Scope::default()
                    })
                    .replace('\'', "''");
                format!("PREPARE dynamic FROM '{sql}'; EXECUTE dynamic")
            }
            12..14 if scope.is_top_level => {
                (*self.rng.pick(&["START TRANSACTION", "COMMIT", "ROLLBACK"])).into()
            }
            0..28 => format!("SET {variable} = {}", self.value_or_subquery(scope)),
            28..35 => format!("{} INTO {variable}", self.query(scope)),
            35..55 => self.dml(scope),
            55..58 => format!("{}; SET {variable} = ROW_COUNT()", self.dml(scope)),
            58..65 => self.call(scope),
            65..75 => self.jump(scope),
            75..88 => self.log(scope),
            _ => self.trace(scope),
        }
    }

    /// Returns a conditional statement that raises a condition, or leaves a block, a loop or a function.
    fn jump(&mut self, scope: &Scope) -> String {
        let jump = match self.rng.below(10) {
            0..4 if scope.in_handler => {
                (*self.rng.pick(&["RESIGNAL", "RESIGNAL SET MYSQL_ERRNO = 5001"])).into()
            }
            0..3 if !scope.loops.is_empty() => format!("ITERATE {}", self.rng.pick(&scope.loops)),
            0..5 if !scope.labels.is_empty() => format!("LEAVE {}", self.rng.pick(&scope.labels)),
            5 if scope.is_function => format!("RETURN {}", self.integer(scope, 1)),
            _ => {
                let state = self.rng.pick(&["45000", "45000", "01000", "02000", "23000"]);
                format!(
                    "SIGNAL SQLSTATE '{state}' SET MESSAGE_TEXT = '{}'",
                    self.name("signal")
                )
            }
        };
        format!("IF {} THEN {jump}; END IF", self.condition(scope))
    }
}
