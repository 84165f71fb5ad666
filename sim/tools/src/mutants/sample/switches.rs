//! Puts a change of cargo-mutants behind a switch: `a + b` becomes `(if on(7) { a - b } else { a + b })`.

use std::ops::Range;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, ExprBinary};

use super::change::Change;
use crate::mutants::switches::Switch;

impl Switch {
    /// `None`: the change is of an unknown kind, or its place is not in the syntax of the file.
    pub fn of_change(number: usize, change: &Change, source: &str, syntax: &syn::File) -> Option<Switch> {
        let replaced = change.bytes(source);
        let new = &change.replacement;
        let on = format!("crate::switches::on({number})");
        let pick = format!("crate::switches::pick({number}");
        let enclosing = |bytes, depth, before: String, after: &str| Switch {
            number,
            bytes,
            depth,
            before,
            middle: None,
            after: after.to_owned(),
        };
        match change.genre.as_str() {
            "FnValue" => return Some(Switch::returning(number, replaced, new)),
            "MatchArmGuard" => {
                return Some(enclosing(replaced, 0, format!("{pick}, "), &format!(", {new})")));
            }
            _ => {}
        }
        let mut search = Search { genre: &change.genre, replaced: replaced.clone(), found: None };
        search.visit_file(syntax);
        let bytes = search.found?;
        let old = &source[replaced.clone()];
        if change.genre == "MatchArm" {
            Some(enclosing(bytes, 0, String::new(), &format!(" if !{on}")))
        } else if matches!(old, "<" | ">") {
            let after = format!(")) {{ (left, right) => {pick}, *left {old} *right, *left {new} *right) }})");
            let middle = Some((replaced, "), &(".to_owned()));
            Some(Switch { middle, ..enclosing(bytes, 2, "(match (&(".to_owned(), &after) })
        } else {
            let changed =
                [&source[bytes.start..replaced.start], new, &source[replaced.end..bytes.end]].concat();
            Some(enclosing(bytes, 1, format!("(if {on} {{ ({changed}) }} else {{ ("), ") })"))
        }
    }
}

/// Finds the expression or pattern that a switch must enclose.
struct Search<'a> {
    genre: &'a str,
    replaced: Range<usize>,
    found: Option<Range<usize>>,
}

impl Visit<'_> for Search<'_> {
    fn visit_expr(&mut self, expr: &Expr) {
        let starts_here = |part: &dyn Spanned| part.span().byte_range().start == self.replaced.start;
        let is_found = match (self.genre, expr) {
            ("BinaryOperator", Expr::Binary(binary)) => has_operator(binary, &self.replaced),
            ("UnaryOperator", Expr::Unary(unary)) => starts_here(&unary.op),
            ("StructField", Expr::Struct(literal)) => literal.fields.iter().any(|field| starts_here(field)),
            _ => false,
        };
        if is_found {
            self.found = Some(expr.span().byte_range());
        } else {
            visit::visit_expr(self, expr);
        }
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        if self.genre == "MatchArm" && arm.span().byte_range() == self.replaced {
            self.found = Some(arm.pat.span().byte_range());
        } else {
            visit::visit_arm(self, arm);
        }
    }
}

/// Whether a chain such as `a && b && c` has its operator at `place`. Another operator may bind differently, so a
/// switch encloses the whole chain. Recursion is as deep as the chain is long.
fn has_operator(binary: &ExprBinary, place: &Range<usize>) -> bool {
    let is_in = |operand: &Expr| match operand {
        Expr::Binary(operand) => is_chain(binary, operand) && has_operator(operand, place),
        _ => false,
    };
    binary.op.span().byte_range() == *place || is_in(&binary.left) || is_in(&binary.right)
}

fn is_chain(outer: &ExprBinary, operand: &ExprBinary) -> bool {
    use BinOp::{Add, And, BitAnd, BitOr, BitXor, Div, Mul, Or, Rem, Shl, Shr, Sub};
    let is_logic = |op: &BinOp| matches!(op, And(_) | Or(_));
    let is_arithmetic = |op: &BinOp| {
        matches!(op, Add(_) | Sub(_) | Mul(_) | Div(_) | Rem(_))
            || matches!(op, BitAnd(_) | BitOr(_) | BitXor(_) | Shl(_) | Shr(_))
    };
    let operators = [&outer.op, &operand.op];
    operators.into_iter().all(is_logic) || operators.into_iter().all(is_arithmetic)
}

#[cfg(test)]
mod tests {
    use super::super::change::example;
    use super::*;
    use crate::mutants::switches::{Rewritten, with_switches};

    /// Rewrites a function with this body. Each change has its kind, its old text and its new text.
    fn rewrite(body: &str, changes: &[(&str, &str, &str)]) -> Rewritten {
        let source = format!("fn f() {{ {body} }}");
        let syntax = syn::parse_file(&source).expect("the source is valid");
        let switch = |(number, (genre, old, new)): (usize, &(&str, &str, &str))| {
            Switch::of_change(number, &example(&source, genre, old, new), &source, &syntax)
                .expect("it has a place")
        };
        let switches: Vec<Switch> = changes.iter().enumerate().map(switch).collect();
        let rewritten = Rewritten::new(&source, switches.iter().collect());
        syn::parse_file(&with_switches(&rewritten.text, changes.len())).expect("the result is valid");
        rewritten
    }

    fn body(rewritten: &Rewritten) -> String {
        rewritten.text["fn f() { ".len()..rewritten.text.len() - 2].replace("crate::switches::", "")
    }

    #[test]
    fn each_kind_of_change_gets_a_switch() {
        for (source, change, expected) in [
            ("g(); 1", ("FnValue", "g(); 1", "0"), "if on(0) { return 0; } g(); 1"),
            ("x += 1;", ("BinaryOperator", "+=", "-="), "(if on(0) { (x -= 1) } else { (x += 1) });"),
            ("g(!a.b)", ("UnaryOperator", "!", ""), "g((if on(0) { (a.b) } else { (!a.b) }))"),
            (
                "S { a, ..b }",
                ("StructField", "a,", ""),
                "(if on(0) { (S {  ..b }) } else { (S { a, ..b }) })",
            ),
            (
                "match x { A => 1, _ => 2 }",
                ("MatchArm", "A => 1,", ""),
                "match x { A if !on(0) => 1, _ => 2 }",
            ),
            (
                "match x { _ if y => 1 }",
                ("MatchArmGuard", "y", "true"),
                "match x { _ if pick(0, y, true) => 1 }",
            ),
            (
                "a < b",
                ("BinaryOperator", "<", "<="),
                "(match (&(a ), &( b)) { (left, right) => pick(0, *left < *right, *left <= *right) })",
            ),
        ] {
            assert_eq!(body(&rewrite(source, &[change])), expected);
        }
    }

    #[test]
    fn new_operator_binds_as_in_the_changed_source() {
        let logic = rewrite("a && b && c", &[("BinaryOperator", "&&", "||")]);
        assert_eq!(body(&logic), "(if on(0) { (a || b && c) } else { (a && b && c) })");
        let sum = rewrite("a - b * c == d", &[("BinaryOperator", "*", "+")]);
        assert_eq!(body(&sum), "(if on(0) { (a - b + c) } else { (a - b * c) }) == d");
    }

    #[test]
    fn switches_nest_and_an_error_belongs_to_the_innermost() {
        let changes =
            [("UnaryOperator", "!", ""), ("BinaryOperator", "||", "&&"), ("FnValue", "!a || b", "true")];
        let rewritten = rewrite("!a || b", &changes);
        assert_eq!(
            body(&rewritten),
            "if on(2) { return true; } (if on(1) { (!a && b) } else { ((if on(0) { (a) } else { (!a) }) || b) })"
        );
        let switch_at = |text| rewritten.switch_at(rewritten.text.find(text).expect("the text is there"));
        assert_eq!(["(a)", "&&", "true", "fn"].map(switch_at), [0, 1, 2, 2].map(Some));
    }
}
