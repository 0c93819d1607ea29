CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    item text NOT NULL,
    placed_at timestamptz NOT NULL DEFAULT now(),
    shipped_at timestamptz
);
CREATE INDEX orders_waiting ON orders (id) WHERE shipped_at IS NULL;
GRANT SELECT, INSERT, UPDATE ON orders TO shop;
