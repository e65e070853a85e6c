-- region: drop
DROP TABLE pillion.outbox_2026_11;
-- endregion
