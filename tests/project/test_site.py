"""The site keeps names whole."""

from tools.manual import on_post_page


def test_a_name_with_hyphens_stays_on_one_line() -> None:
    assert (
        on_post_page("<code>a --dry-run</code>") == '<code>a <span class="unbroken">--dry-run</span></code>'
    )


def test_markup_and_code_blocks_do_not_change() -> None:
    html = '<head><title>a-b</title></head><a href="a-b">a</a><pre><code>a-b</code></pre><script>a-b</script>'
    assert on_post_page(html) == html
