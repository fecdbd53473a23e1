//! Formats the fields of a human-readable log line. Every write is logged, so this is a hot path.

use std::error::Error;
use std::fmt::{self, Debug};
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, DefaultVisitor, Writer};

/// Produces the same text as [`DefaultFields`], but skips its styling when colors are off.
pub(crate) struct HumanFields;

impl<'writer> FormatFields<'writer> for HumanFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        if writer.has_ansi_escapes() {
            return DefaultFields::new().format_fields(writer, fields);
        }
        let mut visitor = PlainVisitor {
            writer,
            is_empty: true,
            result: Ok(()),
        };
        fields.record(&mut visitor);
        visitor.result
    }
}

struct PlainVisitor<'writer> {
    writer: Writer<'writer>,
    is_empty: bool,
    result: fmt::Result,
}

impl PlainVisitor<'_> {
    /// Leaves a field to the library, which escapes terminal control codes in messages and errors.
    fn delegate(&mut self, field: &Field, record: impl FnOnce(&mut DefaultVisitor<'_>)) {
        let mut visitor = DefaultVisitor::new(self.writer.by_ref(), self.is_empty);
        record(&mut visitor);
        self.result = self.result.and(visitor.finish());
        self.is_empty &= field.name().starts_with("log.");
    }

    fn write_field(&mut self, name: &str, value: &dyn Debug) -> fmt::Result {
        if !std::mem::take(&mut self.is_empty) {
            self.writer.write_char(' ')?;
        }
        self.writer.write_str(name)?;
        write!(self.writer, "={value:?}")
    }
}

/// Whether the library formats this field specially. It omits the metadata of `log` records.
fn is_special(field: &Field) -> bool {
    let name = field.name();
    name == "message" || name.starts_with("log.") || name.starts_with("r#")
}

impl Visit for PlainVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if is_special(field) {
            return self.delegate(field, |visitor| visitor.record_debug(field, value));
        }
        self.result = self.result.and(self.write_field(field.name(), value));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if is_special(field) {
            return self.delegate(field, |visitor| visitor.record_str(field, value));
        }
        self.record_debug(field, &value);
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        self.delegate(field, |visitor| visitor.record_error(field, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Seek as _};
    use tracing::{info, info_span};

    fn log_with(
        fields: impl for<'w> FormatFields<'w> + Send + Sync + 'static,
        color: bool,
    ) -> String {
        let mut file = tempfile::tempfile().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .without_time()
            .with_ansi(color)
            .fmt_fields(fields)
            .with_writer(file.try_clone().unwrap())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let text = "a \"b\"\n\x1b[31m\u{9b}";
            let error = std::io::Error::other(text);
            let span =
                info_span!(target: "test", "request", id = %"r-1", late = tracing::field::Empty)
                    .entered();
            span.record("late", 7);
            info!(target: "test",
                status = 201,
                text,
                absent = None::<u8>,
                ok = true,
                "got {text}"
            );
            info!(target: "test", r#type = -1.5, log.line = 3, message = text);
            info!(target: "test", error = &error as &dyn Error, list = ?[1, 2]);
        });
        let mut output = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut output).unwrap();
        output
    }

    #[test]
    fn output_matches_the_default_format() {
        for color in [false, true] {
            let output = log_with(HumanFields, color);
            assert_eq!(output, log_with(DefaultFields::new(), color));
            assert_eq!(output.contains('\x1b'), color, "{output}");
            assert_eq!(output.contains(" status=201 "), !color, "{output}");
        }
    }
}
