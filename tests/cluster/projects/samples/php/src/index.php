<?php
require 'lib/title.php';
foreach (array_keys($_GET) as $word) {
    touch("/var/www/uploads/$word");
}
echo TITLE, "\n", implode("\n", glob('/var/www/uploads/*'));
