//! Renders the latency distribution as an SVG chart of stacked panels with a shared logarithmic
//! time axis. The chart is readable on both light and dark backgrounds.

use super::histogram::{Histogram, Summary};
use svg::node::element::{Line, Rectangle, Style, Text};
use svg::{Document, Node as _};

const WIDTH: f64 = 860.0;
const MARGIN_LEFT: f64 = 70.0;
/// Leaves space for a percentile label at the end of the axis.
const MARGIN_RIGHT: f64 = 110.0;
const TITLE_HEIGHT: f64 = 56.0;
const PANEL_HEIGHT: f64 = 246.0;
/// Fits the panel title and one line per percentile label.
const HEADER_HEIGHT: f64 = 68.0;
const PLOT_HEIGHT: f64 = 130.0;
const FOOTER_HEIGHT: f64 = 24.0;
/// Bars per power of ten.
const BARS_PER_DECADE: i32 = 12;
/// Latencies below this are counted in the first bar.
const AXIS_MIN_US: f64 = 100.0;

pub(super) struct Panel<'a> {
    pub(super) title: &'a str,
    /// The unit of the counts, such as "revocations".
    pub(super) unit: &'a str,
    pub(super) histogram: &'a Histogram,
}

/// Draws the chart as a complete SVG document.
pub(super) fn render(title: &str, subtitle: &str, panels: &[Panel<'_>]) -> String {
    let axis = Axis::fit(panels);
    let height = TITLE_HEIGHT
        + PANEL_HEIGHT * f64::from(u32::try_from(panels.len()).unwrap_or(u32::MAX))
        + FOOTER_HEIGHT;
    let mut svg = Document::new()
        .set("viewBox", (0, 0, WIDTH, height))
        .set("width", WIDTH)
        .set("height", height)
        .set("role", "img")
        .set("aria-label", title)
        .add(Style::new(STYLE))
        .add(rectangle("paper", [0.0, 0.0, WIDTH, height]))
        .add(text("title", MARGIN_LEFT, 24.0, title))
        .add(text("small", MARGIN_LEFT, 42.0, subtitle));
    let mut top = TITLE_HEIGHT;
    for panel in panels {
        axis.draw_panel(&mut svg, top, panel);
        top += PANEL_HEIGHT;
    }
    format!("{svg}\n")
}

const STYLE: &str = "\
    .paper{fill:#fff}.bar{fill:#2563eb}.line{stroke:#9ca3af;stroke-width:1}.mark{stroke:#b91c1c;stroke-width:1.5;stroke-dasharray:4 3}\n\
    text{font:12px system-ui,sans-serif;fill:#111827}.title{font-size:16px;font-weight:600}.head{font-weight:600}.small{fill:#4b5563}.marked{fill:#b91c1c}\n\
    @media (prefers-color-scheme:dark){.paper{fill:#111827}.bar{fill:#60a5fa}.line{stroke:#6b7280}.mark{stroke:#fca5a5}\
    text{fill:#f3f4f6}.small{fill:#9ca3af}.marked{fill:#fca5a5}}";

/// A logarithmic time axis that spans a whole number of decades.
struct Axis {
    decades: i32,
}

impl Axis {
    fn fit(panels: &[Panel<'_>]) -> Self {
        let max_us = panels
            .iter()
            .map(|panel| panel.histogram.percentile_us(100))
            .max()
            .unwrap_or(0);
        let decades = (1..9)
            .find(|decades| decades_to_us(f64::from(*decades)) > to_f64(max_us))
            .unwrap_or(9);
        Self {
            decades: decades.max(2),
        }
    }

    fn x_coordinate(&self, us: f64) -> f64 {
        let decades = (us.max(AXIS_MIN_US) / AXIS_MIN_US).log10();
        MARGIN_LEFT
            + (WIDTH - MARGIN_LEFT - MARGIN_RIGHT) * (decades / f64::from(self.decades)).min(1.0)
    }

    fn draw_panel(&self, svg: &mut Document, top: f64, panel: &Panel<'_>) {
        let baseline = top + HEADER_HEIGHT + PLOT_HEIGHT;
        svg.append(text("head", MARGIN_LEFT, top + 14.0, panel.title));
        let bars = self.bar_counts(panel.histogram);
        let max_count = bars.iter().copied().max().unwrap_or(0).max(1);
        for (index, count) in (0_i32..).zip(&bars).filter(|(_, count)| **count > 0) {
            let edge = |index: i32| {
                self.x_coordinate(decades_to_us(f64::from(index) / f64::from(BARS_PER_DECADE)))
            };
            // Keep bars at least one pixel tall so that outliers stay visible.
            let height = (PLOT_HEIGHT * to_f64(*count) / to_f64(max_count)).max(1.0);
            let x = edge(index) + 0.5;
            let width = edge(index + 1) - edge(index) - 1.0;
            svg.append(rectangle("bar", [x, baseline - height, width, height]));
        }
        self.draw_axes(svg, baseline, max_count, panel.unit);
        if panel.histogram.count() > 0 {
            self.draw_percentiles(svg, baseline, panel.histogram.summary());
        }
    }

    fn bar_counts(&self, histogram: &Histogram) -> Vec<u64> {
        let mut bars = vec![0; usize::try_from(self.decades * BARS_PER_DECADE).unwrap_or(1)];
        let last = bars.len() - 1;
        for bucket in histogram.buckets() {
            let middle = f64::midpoint(to_f64(bucket.from_us), to_f64(bucket.to_us));
            let index =
                (middle.max(AXIS_MIN_US) / AXIS_MIN_US).log10() * f64::from(BARS_PER_DECADE);
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "not negative, and at most a few hundred"
            )]
            let index = index as usize;
            bars[index.min(last)] += bucket.count;
        }
        bars
    }

    fn draw_axes(&self, svg: &mut Document, baseline: f64, max_count: u64, unit: &str) {
        let label =
            |x, y, anchor, content: &str| text("small", x, y, content).set("text-anchor", anchor);
        svg.append(line(
            "line",
            [MARGIN_LEFT, baseline, WIDTH - MARGIN_RIGHT, baseline],
        ));
        for decade in 0..=self.decades {
            let us = decades_to_us(f64::from(decade));
            let x = self.x_coordinate(us);
            let time = format!("{} ms", us / 1_000.0);
            svg.append(line("line", [x, baseline, x, baseline + 5.0]));
            svg.append(label(x, baseline + 18.0, "middle", &time));
        }
        for (count, y) in [(max_count, baseline - PLOT_HEIGHT), (0, baseline)] {
            svg.append(label(MARGIN_LEFT - 6.0, y + 4.0, "end", &count.to_string()));
        }
        let rotation = format!("translate(16 {}) rotate(-90)", baseline - PLOT_HEIGHT / 2.0);
        svg.append(label(0.0, 0.0, "middle", unit).set("transform", rotation));
    }

    /// Draws the percentile markers. Each label sits to the right of its line and below the
    /// previous label, so that no line crosses a label.
    fn draw_percentiles(&self, svg: &mut Document, baseline: f64, summary: Summary) {
        for (row, (name, latency_ms)) in (0_u8..).zip([
            ("p50", summary.p50_ms),
            ("p99", summary.p99_ms),
            ("max", summary.max_ms),
        ]) {
            let x = self.x_coordinate(latency_ms * 1_000.0);
            let y = baseline - PLOT_HEIGHT - 36.0 + 14.0 * f64::from(row);
            svg.append(line("mark", [x, y - 9.0, x, baseline]));
            svg.append(text(
                "marked",
                x + 4.0,
                y,
                &format!("{name} {latency_ms:.2} ms"),
            ));
        }
    }
}

fn decades_to_us(decades: f64) -> f64 {
    AXIS_MIN_US * 10_f64.powf(decades)
}

#[expect(clippy::cast_precision_loss, reason = "precise enough for a chart")]
fn to_f64(number: u64) -> f64 {
    number as f64
}

fn text(class: &str, x: f64, y: f64, content: &str) -> Text {
    Text::new(content)
        .set("class", class)
        .set("x", x)
        .set("y", y)
}

fn line(class: &str, [x1, y1, x2, y2]: [f64; 4]) -> Line {
    let line = Line::new().set("class", class);
    line.set("x1", x1).set("y1", y1).set("x2", x2).set("y2", y2)
}

fn rectangle(class: &str, [x, y, width, height]: [f64; 4]) -> Rectangle {
    let rect = Rectangle::new().set("class", class).set("x", x).set("y", y);
    rect.set("width", width).set("height", height)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_chart(histogram: &Histogram) -> String {
        let panels = [
            Panel {
                title: "a < b & \"c\"",
                unit: "rounds",
                histogram,
            },
            Panel {
                title: "each",
                unit: "verifiers",
                histogram,
            },
        ];
        render("Title", "on <3> nodes", &panels)
    }

    #[test]
    fn renders_bars_labels_and_escaped_titles() {
        let histogram: Histogram = [0, 90, 1_500, 9_000, 9_100, 250_000].into_iter().collect();
        let svg = render_chart(&histogram);
        // One background, plus four bars per panel: 0.1 ms, 1.5 ms, 9 ms, and 250 ms.
        assert_eq!(svg.matches("<rect").count(), 1 + 2 * 4);
        for expected in [
            "1000 ms",
            "0.1 ms",
            "p99 250.00 ms",
            "a &lt; b &amp; \"c\"",
            "on &lt;3&gt; nodes",
            "prefers-color-scheme:dark",
        ] {
            assert!(svg.contains(expected), "{expected} in {svg}");
        }
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
    }

    fn numeric_attribute(element: &str, name: &str) -> f64 {
        let value = element
            .split_once(&format!(" {name}=\""))
            .and_then(|(_, rest)| rest.split_once('"'))
            .expect("missing attribute")
            .0;
        value.parse().expect("a number")
    }

    #[test]
    fn labels_are_not_clipped_or_crossed_by_lines() {
        /// The approximate width of the longest label.
        const LABEL_WIDTH: f64 = 100.0;
        for samples in [
            [1_500, 9_000, 9_100],
            [100, 200_000, 999_000],
            [990_000, 995_000, 999_000],
        ] {
            let svg = render_chart(&samples.into_iter().collect());
            let elements = |prefix: &str| {
                svg.lines()
                    .filter(|line| line.starts_with(prefix))
                    .collect::<Vec<_>>()
            };
            let lines = elements("<line class=\"mark\"");
            let labels = elements("<text class=\"marked\"");
            assert_eq!((lines.len(), labels.len()), (6, 6));
            for label in labels {
                let x = numeric_attribute(label, "x");
                let y = numeric_attribute(label, "y");
                assert!(x + LABEL_WIDTH <= WIDTH, "{label}");
                let crosses_label = |line: &&&str| {
                    (x..x + LABEL_WIDTH).contains(&numeric_attribute(line, "x1"))
                        && (numeric_attribute(line, "y1")..numeric_attribute(line, "y2"))
                            .contains(&(y - 4.0))
                };
                assert_eq!(lines.iter().find(crosses_label), None, "{label}");
            }
            let ticks = elements("<text class=\"small\"")
                .into_iter()
                .filter(|tick| tick.contains("middle") && tick.contains(" x="));
            assert!(
                ticks
                    .map(|tick| numeric_attribute(tick, "x"))
                    .all(|x| x + LABEL_WIDTH / 2.0 <= WIDTH)
            );
        }
    }

    #[test]
    fn renders_empty_histogram() {
        let svg = render_chart(&Histogram::default());
        assert_eq!(svg.matches("<rect").count(), 1);
        assert!(!svg.contains("p99"));
    }

    #[test]
    fn extreme_latencies_stay_within_chart_bounds() {
        let histogram: Histogram = [u64::MAX, 1].into_iter().collect();
        let svg = render_chart(&histogram);
        for x in svg.split(" x=\"").skip(1).map(|rest| {
            rest.split('"')
                .next()
                .expect("a number")
                .parse::<f64>()
                .expect("a number")
        }) {
            assert!((0.0..=WIDTH).contains(&x), "{x}");
        }
    }
}
