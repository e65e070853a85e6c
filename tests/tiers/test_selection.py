"""Tests the division into tiers."""

import unittest

from selection import Suite, Test, TierError, check_partition, parse_slow_list

NEW = Test("broker", "log::new")
LONG = Test("broker", "log::long")
DOWNLOADS = Test("examples", "django")
ENDLESS = Test("broker", "log::endless")
IS_IGNORED = {NEW: False, LONG: False, DOWNLOADS: True, ENDLESS: True}


class Tiers(unittest.TestCase):
    def test_an_unlisted_test_is_short_unless_it_is_ignored(self):
        suite = Suite.of(IS_IGNORED, {LONG, DOWNLOADS})
        self.assertEqual(suite.tests - suite.slow, {NEW})
        self.assertEqual(suite.tests, {NEW, LONG, DOWNLOADS})
        self.assertEqual(suite.external, {ENDLESS})

    def test_a_renamed_test_cannot_leave_the_suite_unnoticed(self):
        with self.assertRaisesRegex(TierError, "do not exist.*\n  examples flask"):
            Suite.of(IS_IGNORED, {Test("examples", "flask")})

    def test_a_test_that_needs_root_must_be_listed(self):
        with self.assertRaisesRegex(TierError, "as_root_mounts"):
            Suite.of({Test("broker", "disk::as_root_mounts"): True}, set())

    def test_the_tiers_must_be_exactly_the_suite(self):
        check_partition({NEW, LONG}, {NEW}, {LONG})
        for short, reason in [(set(), "neither"), ({NEW, LONG}, "both"), ({NEW, ENDLESS}, "not in the suite")]:
            with self.assertRaisesRegex(TierError, reason):
                check_partition({NEW, LONG}, short, {LONG})

    def test_the_list_may_have_comments_and_any_spacing(self):
        text = "\ufeff# Slow tests\r\n\r\n 12\tbroker  log::long # a reason\r\n3.5 examples django"
        self.assertEqual(parse_slow_list(text), {LONG, DOWNLOADS})

    def test_a_malformed_line_is_named(self):
        with self.assertRaisesRegex(TierError, "slow.txt:2: expected"):
            parse_slow_list("\nbroker log::long")


if __name__ == "__main__":
    unittest.main()
